package socket

import "net"

// packetHeadSize is the part of a packet that x/crypto/ssh writes separately.
const packetHeadSize = 4 << 10

// JoinSSHPackets sends each packet of x/crypto/ssh in one write, so that it costs one TLS record, TCP segment or outer packet less.
// The connection must use AES-GCM or ChaCha20-Poly1305. Their packets are 4 bytes longer than a multiple of 8, and the plain ones are
// shorter than packetHeadSize, so a write of exactly that size is never a whole packet.
func JoinSSHPackets(c net.Conn) net.Conn { return &joiningConn{Conn: c} }

type joiningConn struct {
	net.Conn
	packet []byte
}

func (c *joiningConn) Write(p []byte) (int, error) {
	if len(c.packet) == 0 && len(p) != packetHeadSize {
		return c.Conn.Write(p)
	}

	c.packet = append(c.packet, p...)
	if len(c.packet) == packetHeadSize {
		return len(p), nil
	}
	_, err := c.Conn.Write(c.packet)
	c.packet = c.packet[:0]
	return len(p), err
}
