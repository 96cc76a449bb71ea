// Package stopfile manages the files that record an explicit stop (R29) and a drain. Both survive reboot,
// login, install, update and rollback. Only a user removes them. The service unit checks for the
// stop file, so that the service manager does not start agentd again.
//
// Stop and drain must also work when the disk is full or read-only. The latch is then kept in the
// fallback directory (agentpath.Dirs.FallbackWriteDir), where it lasts until a reboot. PersistFromFallback moves it to the data
// directory when the disk works again.
//
// The package does not know how agentd reacts to a latch.
package stopfile

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"fleet.example/fleet/agentd/installation"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// Latch is a flag that is on while its file exists in either the data directory or the fallback directory.
type Latch struct {
	dirs                                   agentpath.Dirs
	permanentPath, fallbackPath, stateName string
}

// StopLatch returns the latch that keeps the agent stopped.
func StopLatch(d agentpath.Dirs) Latch { return newLatch(d, agentpath.StopLatchFile, "stopped") }

// DrainLatch returns the latch that keeps the agent from starting sessions.
func DrainLatch(d agentpath.Dirs) Latch { return newLatch(d, agentpath.DrainFile, "drained") }

func newLatch(d agentpath.Dirs, name, stateName string) Latch {
	return Latch{d, filepath.Join(d.Data, name), filepath.Join(d.FallbackWriteDir(runtime.GOOS), name), stateName}
}

// Set turns the latch on.
func (l Latch) Set() error {
	err := l.write(l.permanentPath)
	if err == nil || exists(l.permanentPath) {
		return nil
	}
	if _, unusable := installation.PrepareFallbackRuntimeDir(l.dirs); unusable != nil || l.write(l.fallbackPath) != nil {
		return fmt.Errorf("cannot record that the agent is %s: %w", l.stateName, err)
	}
	return nil
}

func (l Latch) write(path string) error {
	err := durable.WriteFile(path, []byte(l.stateName+" by a person at "+time.Now().UTC().Format(time.RFC3339)+"\n"), 0o600)
	if err != nil && os.WriteFile(path, nil, 0o600) == nil { // an empty file needs no disk block
		durable.SyncDir(filepath.Dir(path))
		return nil
	}
	return err
}

// Clear turns the latch off.
func (l Latch) Clear() error {
	// Remove the temporary file first. A concurrent PersistFromFallback then finds it missing and undoes its own write.
	for _, path := range []string{l.fallbackPath, l.permanentPath} {
		if path == l.fallbackPath && installation.CheckPrivate(filepath.Dir(path)) != nil {
			continue // a file in a directory that is not private is not a latch, and must not prevent a start
		}
		if err := durable.Remove(path); err != nil && exists(path) {
			return fmt.Errorf("cannot record that the agent is no longer %s: %w; log in with ssh, and make the directory writable first", l.stateName, err)
		}
	}
	return nil
}

// IsSet reports whether the latch is on. If the directories cannot be read, it assumes that the latch is off.
func (l Latch) IsSet() bool { return l.inFallback() || exists(l.permanentPath) }

// Temporary reports whether the latch exists only in the fallback directory, which a reboot empties.
// The service manager does not see such a latch.
func (l Latch) Temporary() bool { return l.inFallback() && !exists(l.permanentPath) }

// inFallback reports whether the latch file exists in the fallback directory. It ignores a file owned by another
// account, because the directory may be under /tmp, where anyone can create files.
func (l Latch) inFallback() bool {
	_, err := durable.ReadPrivate(l.fallbackPath, 256)
	return err == nil && installation.CheckPrivate(filepath.Dir(l.fallbackPath)) == nil
}

// PersistFromFallback moves a temporary latch to the data directory if that directory has become writable.
func (l Latch) PersistFromFallback() {
	if l.Temporary() && l.write(l.permanentPath) == nil && os.IsNotExist(os.Remove(l.fallbackPath)) {
		durable.Remove(l.permanentPath) // the temporary file is gone, so a person has cleared the latch meanwhile: undo the write
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
