package teamdir

import (
	"os"
	"path/filepath"
)

// IsInGitCheckout reports whether a directory is part of a git checkout. The path must be absolute.
func IsInGitCheckout(dir string) bool {
	if _, err := os.Lstat(filepath.Join(dir, ".git")); err == nil {
		return true
	}
	parent := filepath.Dir(dir)
	return parent != dir && IsInGitCheckout(parent)
}
