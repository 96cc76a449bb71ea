// Package pipesize enlarges pipes that carry bulk data. Only Linux supports that.
package pipesize

import (
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

const setPipeSize = 1031 // F_SETPIPE_SZ

// Enlarge tries to set the capacity of pipe f to n bytes. The kernel refuses if the account has too many
// large pipes (see pipe(7)). Errors are ignored, because a small pipe is only slower.
func Enlarge(f *os.File, n int) {
	if raw, err := f.SyscallConn(); err == nil && runtime.GOOS == "linux" {
		raw.Control(func(fd uintptr) { unix.FcntlInt(fd, setPipeSize, n) })
	}
}
