//go:build !linux

package shim

import "syscall"

// flushMain flushes all file systems, because only Linux has syncfs.
func flushMain([]string) { syscall.Sync() }
