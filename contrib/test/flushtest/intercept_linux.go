package flushtest

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// notification is struct seccomp_notif: see seccomp_unotify(2).
type notification struct {
	id   uint64
	pid  uint32
	_    uint32
	call int32
	_    [3]uint32
	args [6]uint64
}

// response is struct seccomp_notif_resp. The system call never reaches the real disk.
type response struct {
	id    uint64
	_     uint64
	errno int32 // negated
	_     uint32
}

// intercept sends the flushes of this process and its descendants to the disk, until this process exits.
func intercept(disk *Disk) error {
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // loads the number of the system call
	for _, call := range []uint32{unix.SYS_FSYNC, unix.SYS_FDATASYNC, unix.SYS_SYNCFS, unix.SYS_SYNC} {
		filter = append(filter,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ, K: call, Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW})
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}

	runtime.LockOSThread() // no_new_privs belongs to a thread
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("cannot set no_new_privs: %w: %w", errors.ErrUnsupported, err)
	}

	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return fmt.Errorf("cannot install a seccomp filter: %w: %w", errors.ErrUnsupported, errno)
	}

	go serve(listener, disk)
	return nil
}

func serve(listener uintptr, disk *Disk) {
	for {
		var n notification
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&n)))
		r := response{id: n.id}
		descriptor := fmt.Sprintf("/proc/%d/fd/%d", n.pid, int32(n.args[0]))

		disk.mu.Lock()
		answer := disk.answer
		disk.mu.Unlock()

		switch {
		case errno == unix.EINTR, errno == unix.ENOENT: // a signal interrupted this thread, or the caller
			continue
		case errno != 0:
			panic(fmt.Errorf("cannot receive a flush: %w", errno))
		case answer != nil:
			path, _ := os.Readlink(descriptor) // sync(2) has none
			r.errno = -int32(answer(path))
		case n.call == unix.SYS_SYNC, n.call == unix.SYS_SYNCFS:
			disk.flushAll()
		default:
			disk.flush(descriptor)
		}

		// Any other error means that the caller was interrupted, and will repeat its call.
		for errno = unix.EINTR; errno == unix.EINTR; {
			_, _, errno = unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&r)))
		}
	}
}

// pin keeps a file's inode number from being reused, until this process exits. It reports whether it succeeded.
func pin(path string, openFlags int) bool {
	_, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC|openFlags, 0)
	return err == nil
}
