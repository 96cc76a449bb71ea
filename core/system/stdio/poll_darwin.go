package stdio

import (
	"syscall"
	"time"
	"unsafe"
)

func poll(p *pollfd, timeout time.Duration) {
	syscall.Syscall(syscall.SYS_POLL, uintptr(unsafe.Pointer(p)), 1, uintptr(timeout.Milliseconds()))
}
