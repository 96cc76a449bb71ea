package macprivacy

import (
	"errors"
	"net"
	"strings"
	"syscall"
	"testing"
)

func TestNoRouteOnMacNamesLocalNetwork(t *testing.T) {
	noRoute := &net.OpError{Op: "dial", Net: "tcp", Err: syscall.EHOSTUNREACH}
	fromPlugin := errors.New(noRoute.Error())
	for _, err := range []error{noRoute, fromPlugin} {
		if hint := LocalNetworkHint("darwin", err); !strings.Contains(hint, "Local Network") || !strings.Contains(hint, "--scope system") {
			t.Errorf("%T: got the hint %q", err, hint)
		}
	}
	if hint := LocalNetworkHint("linux", noRoute) + LocalNetworkHint("darwin", syscall.ECONNREFUSED); hint != "" {
		t.Errorf("another system or error got the hint %q", hint)
	}
}

func TestProtectedFolderOnMacNamesFullDiskAccess(t *testing.T) {
	for _, c := range []struct {
		goos string
		err  error
		path string
		want bool
	}{
		{"darwin", syscall.EPERM, "/Users/dana/Documents/a.txt", true},
		{"darwin", syscall.EPERM, "desktop", true},
		{"darwin", syscall.EACCES, "/Users/dana/Documents", false},
		{"darwin", syscall.EPERM, "/usr/bin/Documents.txt", false},
		{"linux", syscall.EPERM, "/home/dana/Documents", false},
	} {
		if hint := FullDiskAccessHint(c.goos, c.err, c.path); strings.Contains(hint, "Full Disk Access") != c.want {
			t.Errorf("%+v: got the hint %q", c, hint)
		}
	}
}
