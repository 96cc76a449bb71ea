//go:build linux

package lab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// EnableIPv6Loopback gives the host the address ::1. Its other interfaces stay without IPv6.
func (h *Host) EnableIPv6Loopback() error {
	return h.inNetwork(func() error { return os.WriteFile("/proc/sys/net/ipv6/conf/lo/disable_ipv6", []byte("0"), 0) })
}

// ListenLoopback listens on a free port of the host's loopback interface, so that a test can play a server on the host.
func (h *Host) ListenLoopback() (l net.Listener, _ error) {
	err := h.inNetwork(func() (err error) {
		l, err = net.Listen("tcp4", "127.0.0.1:0")
		return err
	})
	return l, err
}

// DialLoopback connects to a port of the host's loopback interface, as a program on the host would.
func (h *Host) DialLoopback(ctx context.Context, port int) (c net.Conn, _ error) {
	err := h.inNetwork(func() (err error) {
		c, err = new(net.Dialer).DialContext(ctx, "tcp4", fmt.Sprint("127.0.0.1:", port))
		return err
	})
	return c, err
}

// inNetwork calls open in the host's network namespace. A socket stays in the namespace in which it was created.
func (h *Host) inNetwork(open func() error) error {
	return inNamespace(fmt.Sprintf("/proc/%d/ns/net", h.PID()), open)
}

func inNamespace(path string, open func() error) error {
	hosts, err := os.Open(path)
	if err != nil {
		return err
	}
	defer hosts.Close()

	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	own, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return err
	}
	defer own.Close()

	if err := unix.Setns(int(hosts.Fd()), unix.CLONE_NEWNET); err != nil {
		return err
	}
	return errors.Join(open(), unix.Setns(int(own.Fd()), unix.CLONE_NEWNET))
}
