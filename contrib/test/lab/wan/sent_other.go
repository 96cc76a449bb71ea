//go:build !linux

package wan

import (
	"net"
	"time"
)

// waitSent waits a fixed time, because this system does not report whether data was
// acknowledged.
func waitSent(_ *net.TCPConn, done <-chan struct{}) {
	timer := time.NewTimer(200 * time.Millisecond)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-done:
	}
}
