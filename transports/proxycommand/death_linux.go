//go:build !portable

package proxycommand

import "syscall"

// dieWithParent makes the kernel kill the program when the plugin dies.
func dieWithParent(a *syscall.SysProcAttr) { a.Pdeathsig = syscall.SIGKILL }
