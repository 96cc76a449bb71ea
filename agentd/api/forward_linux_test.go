package api

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/agentd/files"
)

// A forward to a program that is too busy to accept connections must not report that nothing
// listens there.
func TestForwardNamesBusyListener(t *testing.T) {
	dir, err := os.MkdirTemp("", "fw") // the path from t.TempDir can be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	busy := filepath.Join(dir, "s")
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)

	if err := unix.Bind(fd, &unix.SockaddrUnix{Name: busy}); err != nil {
		t.Fatal(err)
	}
	if err := unix.Listen(fd, 0); err != nil { // the queue has room for one connection
		t.Fatal(err)
	}

	first, err := net.Dial("unix", busy)
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	late, cancel := context.WithDeadline(t.Context(), time.Unix(0, 0))
	defer cancel()

	f := &files.Files{Tree: files.Unconfined{}}
	for _, x := range []struct {
		ctx  context.Context
		to   string
		want string
	}{
		{t.Context(), busy, "is not accepting connections"},
		{late, strconv.Itoa(l.Addr().(*net.TCPAddr).Port), "is not accepting connections"},
		{t.Context(), filepath.Join(dir, "none"), "nothing is listening"},
	} {
		far, err := dialForwardTarget(x.ctx, f, "", x.to)
		if err == nil {
			far.Close()
			t.Fatalf("%s accepted the connection", x.to)
		}
		if err := forwardDialError(x.to, err); !strings.Contains(err.Error(), x.want) {
			t.Errorf("%s: %v, want %q", x.to, err, x.want)
		}
	}
}
