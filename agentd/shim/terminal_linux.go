package shim

import "golang.org/x/sys/unix"

const getTermios, setTermios = unix.TCGETS, unix.TCSETS

// processName returns "" if the process has ended.
func processName(pid int) string {
	p, _ := readProcess(pid)
	return p.name
}

// termiosFlags is the type of the flags in unix.Termios.
type termiosFlags = uint32

// disabledCharacter is _POSIX_VDISABLE.
const disabledCharacter = 0
