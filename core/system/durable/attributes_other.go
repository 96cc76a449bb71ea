//go:build !linux || portable

package durable

import "os"

// CopyAttributes does nothing on this system.
func CopyAttributes(_, _ *os.File) {}

// SetSELinuxLabel does nothing on this system.
func SetSELinuxLabel(_, _ *os.File, _ string) {}
