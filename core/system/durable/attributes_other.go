//go:build !linux || portable

package durable

import "os"

// CopyAttributes does nothing on this system.
func CopyAttributes(_, _ *os.File) {}

// LabelAs does nothing on this system.
func LabelAs(_, _ *os.File, _ string) {}
