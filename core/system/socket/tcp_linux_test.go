package socket

import (
	"os"
	"syscall"
	"testing"
)

func TestSegmentsAreLimitedExceptOnLoopback(t *testing.T) {
	for _, c := range []struct {
		address string
		want    bool
	}{
		{"0.0.0.0:443", true},
		{"[::]:443", true},
		{"192.0.2.1:8444", true},
		{"127.0.0.1:8443", false},
		{"[::1]:8443", false},
	} {
		t.Run(c.address, func(t *testing.T) {
			fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
			if err != nil {
				t.Fatal(err)
			}
			unbound := os.NewFile(uintptr(fd), "socket")
			defer unbound.Close()

			raw, err := unbound.SyscallConn()
			if err == nil {
				err = clampMSS("tcp", c.address, raw)
			}
			if err != nil {
				t.Fatal(err)
			}

			size, err := syscall.GetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_MAXSEG)
			if err != nil || (size == 1220) != c.want {
				t.Errorf("got segments of %d bytes and error %v, want a limit of 1220: %t", size, err, c.want)
			}
		})
	}
}
