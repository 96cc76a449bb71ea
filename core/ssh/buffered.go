package ssh

import (
	"bufio"
	"net"
)

// x/crypto/ssh reads 4 KiB to learn the length of a packet, and then the rest of the packet. Without a larger
// buffer, that would be two system calls per 32 KiB. Most connections of a mux carry only short commands, and the
// large buffer would be half of their memory.
const (
	initialReadBufferSize = 8 << 10
	bulkReadBufferSize    = 128 << 10
)

// newBufferedConn adds a read buffer to c, to reduce the number of system calls. The buffer grows once a read has filled it.
func newBufferedConn(c net.Conn) net.Conn {
	return &bufferedConn{Conn: c, r: bufio.NewReaderSize(c, initialReadBufferSize)}
}

type bufferedConn struct {
	net.Conn
	r *bufio.Reader
}

func (c *bufferedConn) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	if c.r.Size() < bulkReadBufferSize && n+c.r.Buffered() >= initialReadBufferSize {
		// The large buffer reads through the small one, which hands over what it holds and then passes large reads on.
		c.r = bufio.NewReaderSize(c.r, bulkReadBufferSize)
	}
	return n, err
}
