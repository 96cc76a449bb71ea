//go:build !linux

// Package foreign listens on UNIX sockets as another account. Tests use it to check that fleet sends
// nothing to such a socket.
package foreign

import (
	"net"
	"testing"
)

// UID is the account that serves the sockets of Listen.
const UID = 65534

// Listen skips the test, because this system cannot change the account of a single thread.
func Listen(t testing.TB, _ string) net.Listener {
	t.Skip("this system cannot change the account of a single thread")
	return nil
}
