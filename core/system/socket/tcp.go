package socket

import (
	"context"
	"net"
	"net/netip"
	"syscall"
)

// maxSegmentBytes fits the smallest MTU that IPv6 allows (RFC 8200), after the IPv6 and TCP headers.
const maxSegmentBytes = 1280 - 40 - 20

// ListenTCPClampMSS listens for machines and users. Unless the address is on loopback, it limits the size of TCP segments in both
// directions. Otherwise a TLS handshake hangs on a path that has a small MTU and drops the ICMP messages that report it.
func ListenTCPClampMSS(address string) (net.Listener, error) {
	config := net.ListenConfig{Control: clampMSS}
	config.SetMultipathTCP(false) // most kernels reject TCP_MAXSEG on such a socket
	return config.Listen(context.Background(), "tcp", address)
}

func clampMSS(_, address string, conn syscall.RawConn) error {
	if at, err := netip.ParseAddrPort(address); err == nil && at.Addr().IsLoopback() {
		return nil
	}
	return conn.Control(func(fd uintptr) {
		syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, maxSegmentBytes) // most paths work even if this fails
	})
}
