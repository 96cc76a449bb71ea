// Package foreign listens on UNIX sockets as another account. Tests use it to check that fleet sends
// nothing to such a socket.
package foreign

import (
	"net"
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// UID is the account that serves the sockets of Listen.
const UID = 65534

// Listen listens at the path as the account UID. The test is skipped without root.
func Listen(t testing.TB, path string) net.Listener {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("only root can listen as another account")
	}

	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}

	f := os.NewFile(uintptr(fd), path)
	defer f.Close()

	if err := unix.Bind(fd, &unix.SockaddrUnix{Name: path}); err != nil {
		t.Fatal(err)
	}

	listening := make(chan error, 1)
	go func() {
		// The kernel records the account of the thread that calls listen, so this thread changes its account first.
		// The thread is never unlocked, so Go discards it when this goroutine ends.
		runtime.LockOSThread()
		const keep = ^uintptr(0)
		if _, _, e := unix.RawSyscall(unix.SYS_SETRESUID, keep, UID, keep); e != 0 {
			listening <- e
			return
		}
		listening <- unix.Listen(fd, 8)
	}()

	if err := <-listening; err != nil {
		t.Fatal(err)
	}

	l, err := net.FileListener(f)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}
