package shim

import "golang.org/x/sys/unix"

const getTermios, setTermios = unix.TCGETS, unix.TCSETS

// processName returns "" if the process has ended.
func processName(pid int) string {
	p, _ := readProcess(pid)
	return p.name
}
