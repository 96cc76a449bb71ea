// Package inheritedfd keeps background processes from holding their caller's file descriptors. A job that runs under
// flock(1) passes its lock to every child, and cannot run again until the last of them has closed it.
//
// The package must not know which process it serves.
package inheritedfd

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// Close closes the inherited descriptors, except for the standard streams.
func Close() {
	for _, fd := range listInherited() {
		unix.Close(fd)
	}
}

// CloseOnExec keeps child processes from getting the descriptors that Close would close.
func CloseOnExec() {
	for _, fd := range listInherited() {
		unix.CloseOnExec(fd)
	}
}

// listInherited returns the descriptors above 2 that stay open across exec. Go opens none of its own that way.
func listInherited() (found []int) {
	dir, err := os.Open("/dev/fd")
	if err != nil {
		return nil // a process must still start where this directory is missing
	}
	defer dir.Close()

	names, _ := dir.Readdirnames(-1) // on macOS, ReadDir fails in this directory (golang/go#80143)
	for _, name := range names {
		fd, err := strconv.Atoi(name)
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
