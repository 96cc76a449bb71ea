package frontend

import (
	"syscall"
	"unsafe"
)

// splice always fails, because macOS has no splice(2).
func splice(int, int, int64) (int64, error) { return 0, syscall.ENOTSUP }

// xucred mirrors struct xucred from sys/ucred.h.
type xucred struct {
	version uint32
	uid     uint32
	count   int16
	groups  [16]uint32
}

// Constants from sys/un.h.
const (
	solLocal      = 0
	localPeerCred = 1
)

// peerUID returns the user ID of the process that listens on the socket. It calls getsockopt itself, because
// golang.org/x/sys/unix links packages that are slow to start.
func peerUID(fd int) (int, error) {
	var cred xucred
	size := uint32(unsafe.Sizeof(cred))
	_, _, e := syscall.Syscall6(syscall.SYS_GETSOCKOPT, uintptr(fd), solLocal, localPeerCred,
		uintptr(unsafe.Pointer(&cred)), uintptr(unsafe.Pointer(&size)), 0)
	if e != 0 {
		return -1, e
	}
	return int(cred.uid), nil
}

// enlargePipe does nothing, because macOS sizes pipe buffers automatically.
func enlargePipe(int, int) {}
