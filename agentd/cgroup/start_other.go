//go:build !linux

package cgroup

import (
	"os"
	"syscall"
)

// StartIn does nothing, because only Linux has cgroups.
func StartIn(*syscall.SysProcAttr, *os.File) {}
