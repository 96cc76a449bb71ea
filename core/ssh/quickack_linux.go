package ssh

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// withQuickAck makes a connection acknowledge received data immediately. Without a terminal, sshd leaves Nagle's
// algorithm on, so it sends a second small write only after the first one is acknowledged. Linux can delay that
// acknowledgement by 40 ms. The option TCP_QUICKACK prevents the delay, but the kernel resets the option (tcp(7)), so
// it is set again for every read. It is set before the read and not after, because setting it sends any pending
// acknowledgement, which would delay returning the data.
func withQuickAck(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return c
	}
	return &quickAckConn{tcp, raw}
}

type quickAckConn struct {
	*net.TCPConn
	raw syscall.RawConn
}

func (c *quickAckConn) Read(b []byte) (int, error) {
	c.raw.Control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_QUICKACK, 1) })
	return c.TCPConn.Read(b)
}
