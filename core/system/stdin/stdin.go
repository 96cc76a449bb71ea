// Package stdin tells whether input waits on standard input, without consuming it.
//
// It imports almost nothing, because the program fleet uses it and must start quickly.
package stdin

import (
	"io"
	"syscall"
	"time"
	"unsafe"
)

// State says what a read would find.
type State int

// Values of State.
const (
	None    State = iota // a terminal, /dev/null, an input that has ended, or a file that a loop is reading
	Open                 // a pipe or socket that is empty so far
	Waiting              // data
)

// pollfd mirrors struct pollfd from poll(2).
type pollfd struct {
	fd              int32
	events, revents int16
}

const readable = 1 // POLLIN

// Look returns the state of a file descriptor. It gives the writer of an empty pipe some time.
func Look(fd int, patience time.Duration) State {
	var st syscall.Stat_t
	if syscall.Fstat(fd, &st) != nil {
		return None
	}

	switch st.Mode & syscall.S_IFMT {
	case syscall.S_IFREG:
		if IsUnreadFile(fd) {
			return Waiting
		}
	case syscall.S_IFIFO, syscall.S_IFSOCK:
		if !Await(fd, patience) {
			return Open
		}
		var n int32
		syscall.Syscall(syscall.SYS_IOCTL, uintptr(fd), countUnread, uintptr(unsafe.Pointer(&n)))
		if n > 0 {
			return Waiting
		}
	}

	return None
}

// IsUnreadFile reports whether a file descriptor is at the start of a regular file that is not empty.
func IsUnreadFile(fd int) bool {
	var st syscall.Stat_t
	if syscall.Fstat(fd, &st) != nil || st.Mode&syscall.S_IFMT != syscall.S_IFREG {
		return false
	}
	at, err := syscall.Seek(fd, 0, io.SeekCurrent)
	return err == nil && at == 0 && st.Size > 0
}

// Await reports whether a file descriptor becomes readable in time. The end of the input counts too.
func Await(fd int, within time.Duration) bool {
	p := pollfd{fd: int32(fd), events: readable}
	for deadline := time.Now().Add(within); ; {
		poll(&p, max(time.Until(deadline), 0))
		if p.revents != 0 || !time.Now().Before(deadline) {
			return p.revents != 0
		}
	}
}
