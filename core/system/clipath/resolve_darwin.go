package clipath

import "path/filepath"

// resolved follows the symbolic links in the path of a program.
func resolved(exe string) string {
	if real, err := filepath.EvalSymlinks(exe); err == nil {
		return real
	}
	return exe
}
