//go:build !linux || portable

package proxycommand

import "syscall"

// dieWithParent does nothing, because only Linux has a parent death signal. On other systems,
// the program ends when its standard input closes or when the plugin's process group ends.
func dieWithParent(*syscall.SysProcAttr) {}
