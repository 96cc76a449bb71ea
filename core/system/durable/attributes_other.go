//go:build !linux || portable

package durable

import "os"

// CopyAttributes does nothing on this system.
func CopyAttributes(_, _ *os.File) {}
