package frontend

import (
	"errors"
	"io"
	"os"
	"syscall"
	"time"
	"unsafe"
)

// rawFD is a raw file descriptor. It bypasses Go's network poller, which takes longer to initialize than a
// whole request takes to complete.
type rawFD int

// sendTimeout is the time limit for one write to a socket.
const sendTimeout = 10 * time.Second

var errOtherAccount = errors.New("the socket belongs to another account")

// dial connects to a socket, and verifies that the server runs under the same account. The socket starts with
// a read timeout (see BeginTimeout), which clearReadTimeout() removes.
func dial(path string) (rawFD, error) {
	fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return -1, err
	}

	syscall.CloseOnExec(fd)
	err = setTimeout(fd, syscall.SO_RCVTIMEO, BeginTimeout)
	if err == nil {
		err = setTimeout(fd, syscall.SO_SNDTIMEO, BeginTimeout) // bounds Connect, which blocks if the server is not accepting
	}
	if err == nil {
		err = syscall.Connect(fd, &syscall.SockaddrUnix{Name: path})
	}
	if err == nil {
		var uid int
		if uid, err = peerUID(fd); err == nil && uid != os.Getuid() {
			err = errOtherAccount // not printed here; the command falls back to fleet-host, which reports it
		}
	}
	if err == nil {
		err = setTimeout(fd, syscall.SO_SNDTIMEO, sendTimeout)
	}
	if err != nil {
		syscall.Close(fd)
		return -1, err
	}

	return rawFD(fd), nil
}

func setTimeout(fd, option int, d time.Duration) error {
	t := syscall.NsecToTimeval(int64(d))
	return syscall.SetsockoptTimeval(fd, syscall.SOL_SOCKET, option, &t)
}

// clearReadTimeout removes the read timeout.
func (f rawFD) clearReadTimeout() error { return setTimeout(int(f), syscall.SO_RCVTIMEO, 0) }

// terminalWidth returns the width of a terminal, at least 1. It returns 0 for any other file.
func terminalWidth(fd int) int {
	var size struct{ rows, columns, x, y uint16 } // struct winsize of ioctl_tty(2)
	if _, _, e := syscall.Syscall(syscall.SYS_IOCTL, uintptr(fd), syscall.TIOCGWINSZ, uintptr(unsafe.Pointer(&size))); e != 0 {
		return 0
	}
	return max(int(size.columns), 1)
}

// Write writes all of b, continuing after short writes.
func (f rawFD) Write(b []byte) (n int, err error) {
	for n < len(b) {
		m, err := syscall.Write(int(f), b[n:])
		if err != nil && !errors.Is(err, syscall.EINTR) {
			return n, err
		}
		n += max(m, 0)
	}
	return n, nil
}

// Read implements io.Reader. It blocks until at least one byte is available.
func (f rawFD) Read(p []byte) (int, error) {
	for {
		n, err := syscall.Read(int(f), p)
		switch {
		case errors.Is(err, syscall.EINTR):
			continue
		case err != nil:
			return 0, err
		case n == 0 && len(p) > 0:
			return 0, io.EOF
		}
		return n, nil
	}
}
