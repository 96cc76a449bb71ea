package cli

import (
	"fmt"
	"io/fs"
	"net"
	"strings"
	"syscall"
	"testing"
)

func TestUnitHintNamesSandboxSetting(t *testing.T) {
	open := func(path string, errno syscall.Errno) error { return &fs.PathError{Op: "open", Path: path, Err: errno} }
	for err, want := range map[error]string{
		&net.OpError{Op: "listen", Net: "tcp", Err: syscall.EACCES}:     "AmbientCapabilities=CAP_NET_BIND_SERVICE",
		&net.OpError{Op: "listen", Net: "tcp", Err: syscall.EADDRINUSE}: "",
		open("cert.pem", syscall.ENOENT):                                "absolute path",
		open("/var/log/audit", syscall.EROFS):                           "LogsDirectory=fleet",
		open("/var/log/plane/audit", syscall.ENOENT):                    `LogsDirectory="plane"`,
		open("/srv/my logs/audit", syscall.EROFS):                       `ReadWritePaths="/srv/my logs"`,
		open("/home/dana/cert.pem", syscall.EACCES):                     "ProtectHome=read-only",
		open("/tmp/cert.pem", syscall.ENOENT):                           "PrivateTmp=no",
		open("/tmpfiles/cert.pem", syscall.ENOENT):                      "",
		open("/etc/cert.pem", syscall.EACCES):                           "needs access to /etc/cert.pem",
	} {
		got := systemdSandboxHint(fmt.Errorf("cannot start: %w", err))
		if !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("%v: got hint %q, want %q", err, got, want)
		}
	}
}
