package interrupt

import (
	"os"
	"strconv"
	"syscall"
	"time"
	"unsafe"
)

// staysUnwritable reports whether f stays unwritable, like a full pipe, for the whole duration d.
func staysUnwritable(f *os.File, d time.Duration) bool {
	p, limit := pollfd{fd: int32(f.Fd()), events: pollOut}, syscall.NsecToTimespec(int64(d))
	n, _, errno := syscall.Syscall6(syscall.SYS_PPOLL, uintptr(unsafe.Pointer(&p)), 1, uintptr(unsafe.Pointer(&limit)), 0, 0, 0)
	return n == 0 && errno == 0
}

// parentMayBeShell guesses whether the parent process is a shell, by testing whether its name ends in "sh".
func parentMayBeShell() bool {
	program, _ := os.Readlink("/proc/" + strconv.Itoa(os.Getppid()) + "/exe")
	return len(program) > 2 && program[len(program)-2:] == "sh"
}
