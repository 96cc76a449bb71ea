package interrupt

import (
	"os"
	"syscall"
	"time"
	"unsafe"
)

// staysUnwritable reports whether f stays unwritable, like a full pipe, for the whole duration d.
func staysUnwritable(f *os.File, d time.Duration) bool {
	p := pollfd{fd: int32(f.Fd()), events: pollOut}
	n, _, errno := syscall.Syscall(syscall.SYS_POLL, uintptr(unsafe.Pointer(&p)), 1, uintptr(d.Milliseconds()))
	return n == 0 && errno == 0
}

// parentMayBeShell always returns true, because macOS has no /proc in which to look up the parent process.
func parentMayBeShell() bool { return true }
