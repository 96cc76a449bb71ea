//go:build !portable

package plugin

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"
)

// setParentDeathSignal makes the kernel signal a plugin when the parent process dies, in case the plugin does not
// notice that its standard input has closed. The signal is SIGTERM and not SIGKILL, so that a plugin built with
// the SDK can remove its sockets.
func setParentDeathSignal(a *syscall.SysProcAttr) { a.Pdeathsig = syscall.SIGTERM }

// waitWithoutReaping waits until the process has exited, without reaping it. It returns false if the
// wait failed.
func waitWithoutReaping(pid int) bool {
	for {
		var info unix.Siginfo
		if err := unix.Waitid(unix.P_PID, pid, &info, unix.WEXITED|unix.WNOWAIT, nil); !errors.Is(err, unix.EINTR) {
			return err == nil
		}
	}
}
