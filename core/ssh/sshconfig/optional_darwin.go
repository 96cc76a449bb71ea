package sshconfig

import "golang.org/x/sys/unix"

const (
	ioctlGetTermios      = unix.TIOCGETA
	ioctlFlushSetTermios = unix.TIOCSETAF
)

// childrenOf returns the children of a process, or nil if the kernel does not list them.
func childrenOf(pid int) (children []int) {
	all, _ := unix.SysctlKinfoProcSlice("kern.proc.all")
	for _, p := range all {
		if int(p.Eproc.Ppid) == pid {
			children = append(children, int(p.Proc.P_pid))
		}
	}
	return children
}
