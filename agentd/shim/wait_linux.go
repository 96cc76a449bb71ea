package shim

import (
	"os"

	"golang.org/x/sys/unix"
)

// awaitExit waits for the process to exit without reaping it, so the PID cannot be reused yet. It uses Go's
// network poller if the kernel supports that. Blocking a thread in waitid would make the Go runtime's monitor
// thread wake ten thousand times a second, which slows down short commands.
func awaitExit(pid int) {
	if fd, err := unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK); err == nil {
		f := os.NewFile(uintptr(fd), "pidfd")
		defer f.Close()
		if c, err := f.SyscallConn(); err == nil && c.Read(func(uintptr) bool { return !isRunning(pid, unix.WNOHANG) }) == nil {
			return
		}
	}
	isRunning(pid, 0)
}

// isRunning reports whether a child is still running. If options is WNOHANG, it returns at once. If
// options is 0, it waits until the child has ended.
func isRunning(pid, options int) bool {
	for {
		var info unix.Siginfo
		err := unix.Waitid(unix.P_PID, pid, &info, unix.WEXITED|unix.WNOWAIT|options, nil)
		if err != unix.EINTR {
			return err == nil && info.Signo == 0
		}
	}
}
