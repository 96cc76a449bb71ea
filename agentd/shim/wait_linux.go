package shim

import (
	"os"

	"golang.org/x/sys/unix"
)

// awaitExit returns when the process has exited. It does not reap the process, so the PID cannot be reused
// yet. It waits in the runtime poller if the kernel supports that. If a thread blocked in waitid instead,
// the Go runtime would check ten thousand times a second whether it needs the thread's processor. That
// would slow down short commands.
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
