//go:build !linux || portable

package plugin

import "syscall"

// setParentDeathSignal does nothing, because only Linux has a parent death signal. On other systems, a
// plugin only notices that its host has exited when the pipe on standard input closes.
func setParentDeathSignal(*syscall.SysProcAttr) {}

// waitWithoutReaping returns false, because this system cannot wait without reaping.
func waitWithoutReaping(int) bool { return false }
