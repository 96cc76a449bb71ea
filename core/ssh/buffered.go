package ssh

import (
	"bufio"
	"net"
)

// readAhead is how many bytes are read from the connection at a time. x/crypto/ssh reads 4 KiB
// to learn the length of a packet, and then the rest of the packet. Without this buffer, that
// would be two system calls per 32 KiB.
const readAhead = 128 << 10

// buffered adds a read buffer to c, to reduce the number of system calls.
func buffered(c net.Conn) net.Conn { return &bufferedConn{c, bufio.NewReaderSize(c, readAhead)} }

type bufferedConn struct {
	net.Conn
	r *bufio.Reader
}

func (g *bufferedConn) Read(b []byte) (int, error) { return g.r.Read(b) }
