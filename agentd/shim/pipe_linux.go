package shim

import (
	"os"

	"golang.org/x/sys/unix"
)

// enlargePipe tries to set the capacity of pipe f to n bytes. The kernel refuses if the account has too many
// large pipes (see pipe(7)). Errors are ignored, because a small pipe is only slower.
func enlargePipe(f *os.File, n int) {
	if raw, err := f.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) { unix.FcntlInt(fd, unix.F_SETPIPE_SZ, n) })
	}
}
