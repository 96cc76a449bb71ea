package socket

import (
	"errors"
	"net"
	"time"
)

// AcceptWithRetry returns the next connection, or false if l was closed. It tries again after any other error,
// such as a lack of file descriptors. Giving up would leave clients hanging on the open socket.
func AcceptWithRetry(l net.Listener) (net.Conn, bool) {
	for {
		c, err := l.Accept()
		if err == nil || errors.Is(err, net.ErrClosed) {
			return c, err == nil
		}
		time.Sleep(50 * time.Millisecond)
	}
}
