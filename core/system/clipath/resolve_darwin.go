package clipath

import "path/filepath"

// resolveSymlinks follows the symbolic links in the path of a program.
func resolveSymlinks(exe string) string {
	if real, err := filepath.EvalSymlinks(exe); err == nil {
		return real
	}
	return exe
}
