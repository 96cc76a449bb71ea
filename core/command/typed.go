package command

import (
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// Terminal asks questions on the controlling terminal, even if the command's own streams are redirected.
type Terminal struct {
	*Call
	io.Closer
}

// OpenForegroundTerminal opens the terminal if this process is a foreground job of an interactive shell, and otherwise returns
// nil. Such a shell gives each job a process group, while the commands of a script share the script's group.
func OpenForegroundTerminal() *Terminal {
	group := unix.Getpgrp()
	session, _ := unix.Getsid(0)
	parentSession, _ := unix.Getsid(os.Getppid())
	if parentGroup, err := unix.Getpgid(os.Getppid()); err != nil || parentGroup == group || parentSession != session {
		return nil
	}

	tty, err := os.OpenFile("/dev/tty", os.O_RDWR, 0)
	if err != nil {
		return nil
	}

	if foreground, _ := unix.IoctlGetInt(int(tty.Fd()), unix.TIOCGPGRP); foreground != group {
		tty.Close()
		return nil
	}

	return &Terminal{&Call{Stdin: tty, Stderr: NewText(tty)}, tty}
}
