// Package interrupt decides what a signal means for a command on a machine (see SignalPolicy), and helps fleet exit after it
// catches one. The package does no work until then, and has no imports that slow down startup. It does not know what
// the commands do.
package interrupt

import (
	"os"
	"os/signal"
	"syscall"
	"time"
	"unsafe"
)

// stallTimeout is how long stdout or stderr must block writes before it is considered stalled.
const stallTimeout = 2 * time.Second

// pollfd mirrors the C struct used by poll(2).
type pollfd struct {
	fd              int32
	events, revents int16
}

const pollOut = 4 // POLLOUT

// AwaitOutputStall returns true when stdout or stderr is a pipe or a socket that has stayed full for two seconds. The
// caller must then exit, because nothing can interrupt a write to such a file. AwaitOutputStall returns false when "done"
// is closed.
func AwaitOutputStall(done <-chan struct{}, stdout, stderr *os.File) bool {
	for {
		stuck := isStalledPipe(stdout) || isStalledPipe(stderr)
		select {
		case <-done:
			return false
		case <-time.After(100 * time.Millisecond):
		}

		if stuck {
			if !staysUnwritable(stderr, 0) {
				stderr.WriteString("fleet: interrupted; the output is blocked, because no program is reading it\n")
			}
			return true
		}
	}
}

func isStalledPipe(f *os.File) bool {
	st, err := f.Stat()
	return err == nil && st.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0 && staysUnwritable(f, stallTimeout)
}

// ReraiseSIGINTInScript makes Ctrl-C also stop the shell script that started this process. bash aborts a script only if
// the running command dies from SIGINT. In a foreground script, ReraiseSIGINTInScript therefore kills this process with that
// signal. Otherwise it returns, because other callers expect exit code 130.
//
// Call ReraiseSIGINTInScript just before an exit with the code 130. sig is the signal that this process caught.
func ReraiseSIGINTInScript(sig os.Signal) {
	group := syscall.Getpgrp()
	if sig != syscall.SIGINT || group == os.Getpid() || group != foregroundGroup() || !parentMayBeShell() {
		return
	}
	signal.Reset(syscall.SIGINT)
	syscall.Kill(os.Getpid(), syscall.SIGINT)
	time.Sleep(time.Second) // wait, because the signal may be delivered to another thread
}

// HasTerminal reports whether this process has a controlling terminal.
func HasTerminal() bool { return foregroundGroup() != -1 }

// InForeground reports whether this process can read its controlling terminal.
func InForeground() bool { return foregroundGroup() == syscall.Getpgrp() }

// foregroundGroup returns the foreground process group of the controlling terminal, or -1.
func foregroundGroup() int {
	fd, err := syscall.Open("/dev/tty", syscall.O_RDONLY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		return -1
	}
	defer syscall.Close(fd)
	group := int32(-1)
	syscall.Syscall(syscall.SYS_IOCTL, uintptr(fd), syscall.TIOCGPGRP, uintptr(unsafe.Pointer(&group)))
	return int(group)
}
