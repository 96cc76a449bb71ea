package stdio

import (
	"syscall"
	"time"
	"unsafe"
)

func poll(p *pollfd, within time.Duration) {
	limit := syscall.NsecToTimespec(int64(within))
	syscall.Syscall6(syscall.SYS_PPOLL, uintptr(unsafe.Pointer(p)), 1, uintptr(unsafe.Pointer(&limit)), 0, 0, 0)
}
