//go:build !linux || portable

package plugin

import "syscall"

// dieWithParent does nothing, because only Linux has a parent death signal. On other systems, a
// plugin only notices that its host has exited when the pipe on standard input closes.
func dieWithParent(*syscall.SysProcAttr) {}

// awaitExit returns false, because this system cannot wait without reaping.
func awaitExit(int) bool { return false }
