package stdin

import (
	"syscall"
	"time"
	"unsafe"
)

const countUnread = 0x4004667f // FIONREAD of sys/filio.h

func poll(p *pollfd, within time.Duration) {
	syscall.Syscall(syscall.SYS_POLL, uintptr(unsafe.Pointer(p)), 1, uintptr(within.Milliseconds()))
}
