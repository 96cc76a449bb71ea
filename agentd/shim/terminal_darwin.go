package shim

import "golang.org/x/sys/unix"

const getTermios, setTermios = unix.TIOCGETA, unix.TIOCSETA

// processName returns "" if the process has ended.
func processName(pid int) string {
	p, err := unix.SysctlKinfoProc("kern.proc.pid", pid)
	if err != nil {
		return ""
	}
	return unix.ByteSliceToString(p.Proc.P_comm[:])
}

// termiosFlags is the type of the flags in unix.Termios.
type termiosFlags = uint64

// disabledCharacter is _POSIX_VDISABLE.
const disabledCharacter = 0xff
