package session

import (
	"errors"
	"os"
	"path/filepath"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

// DirsWithLeftoverFiles returns the directories of those ended sessions in `sessions` that still have the files of their order. The
// session host leaves mount points, and what belongs to other accounts.
func DirsWithLeftoverFiles(sessions string) (dirs []string) {
	entries, _ := os.ReadDir(sessions) // Sweep logs this error
	for _, entry := range entries {
		dir := filepath.Join(sessions, entry.Name())
		if !wire.IsSessionID(entry.Name()) || !shim.HasMarker(dir, shim.FilesDir) {
			continue
		}
		// The exit record is written after the cleanup. Without a session record, Sweep has removed all that it could.
		if shim.HasMarker(dir, shim.ExitFile) || !shim.HasMarker(dir, recordFile) {
			dirs = append(dirs, dir)
		}
	}

	return dirs
}

// RemoveLeftovers tries again to remove the files in the directories that DirsWithLeftoverFiles returns. The error lists
// what remains.
func RemoveLeftovers(sessions string) error {
	var errs []error
	for _, dir := range DirsWithLeftoverFiles(sessions) {
		errs = append(errs, shim.RemoveWorkFiles(dir))
	}
	return errors.Join(errs...)
}
