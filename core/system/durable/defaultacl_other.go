//go:build !linux || portable

package durable

import (
	"io/fs"
	"os"
)

// CreationMask returns the umask, because this system has no default ACLs that replace it.
func CreationMask(_ *os.File, umask fs.FileMode) fs.FileMode { return umask }
