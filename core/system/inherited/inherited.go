// Package inherited keeps background processes from holding their caller's file descriptors. A job that runs under
// flock(1) passes its lock to every child, and cannot run again until the last of them has closed it.
//
// The package must not know which process it serves.
package inherited

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// Close closes the inherited descriptors, except for the standard streams.
func Close() {
	for _, fd := range descriptors() {
		unix.Close(fd)
	}
}

// CloseOnExec keeps child processes from getting the descriptors that Close would close.
func CloseOnExec() {
	for _, fd := range descriptors() {
		unix.CloseOnExec(fd)
	}
}

// descriptors returns the descriptors above 2 that stay open across exec. Go opens none of its own that way.
func descriptors() (found []int) {
	entries, _ := os.ReadDir("/dev/fd") // a process must still start where this directory is missing
	for _, e := range entries {
		fd, err := strconv.Atoi(e.Name())
		if err != nil || fd <= 2 {
			continue
		}
		flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0)
		if err == nil && flags&unix.FD_CLOEXEC == 0 {
			found = append(found, fd)
		}
	}
	return found
}
