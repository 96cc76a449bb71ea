package stdio

import (
	"syscall"
	"time"
	"unsafe"
)

func poll(p *pollfd, timeout time.Duration) {
	limit := syscall.NsecToTimespec(int64(timeout))
	syscall.Syscall6(syscall.SYS_PPOLL, uintptr(unsafe.Pointer(p)), 1, uintptr(unsafe.Pointer(&limit)), 0, 0, 0)
}
