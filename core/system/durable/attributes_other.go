//go:build !linux || portable

package durable

import "os"

// CopyXattrs does nothing on this system.
func CopyXattrs(_, _ *os.File) {}

// SetDefaultSELinuxLabel does nothing on this system.
func SetDefaultSELinuxLabel(_, _ *os.File, _ string) {}
