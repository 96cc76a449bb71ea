package cgroup

import (
	"os"
	"syscall"
)

// SetStartCgroup makes a process start in a cgroup that CreateAndOpen has opened. It needs Linux 5.7. Moving a running
// process would take milliseconds, and would miss the children that it has started by then.
func SetStartCgroup(attr *syscall.SysProcAttr, group *os.File) {
	attr.UseCgroupFD, attr.CgroupFD = true, int(group.Fd())
}
