package teamdir

import (
	"os"
	"path/filepath"
)

// IsInCheckout reports whether a directory is part of a git checkout. The path must be absolute.
func IsInCheckout(dir string) bool {
	if _, err := os.Lstat(filepath.Join(dir, ".git")); err == nil {
		return true
	}
	parent := filepath.Dir(dir)
	return parent != dir && IsInCheckout(parent)
}
