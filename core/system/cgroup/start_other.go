//go:build !linux

package cgroup

import (
	"os"
	"syscall"
)

// SetStartCgroup does nothing, because only Linux has cgroups.
func SetStartCgroup(*syscall.SysProcAttr, *os.File) {}
