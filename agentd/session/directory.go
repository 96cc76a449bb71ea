package session

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"fleet.example/fleet/agentd/installation"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/diskspace"
	"fleet.example/fleet/core/system/rmtree"
)

// People need a session to repair a disk that is full or read-only. If a session's directory cannot be created
// in the data directory, it is created in the "reserve", a subdirectory of agentpath.Dirs.FallbackWriteDir. A session
// stays where it was created. The reserve is usually in memory, so its sessions keep less output.
const (
	fallbackOutputLimit = 4 << 20  // output limit, in bytes, for a session stored in the reserve
	maxFallbackBytes    = 16 << 20 // total size limit for the ended sessions in the reserve

	// A session needs this many free bytes and inodes to start and to record its exit status.
	neededBytes  = 256 << 10
	neededInodes = 16
)

// Dirs returns the directories of the installation.
func (m *Manager) Dirs() agentpath.Dirs {
	return agentpath.Dirs{Data: filepath.Dir(m.SessionsDir), Runtime: m.RuntimeDir}
}

func (m *Manager) fallbackDir() string { return m.Dirs().FallbackWriteDir(runtime.GOOS) }

func (m *Manager) fallbackSessionsDir() string { return filepath.Join(m.fallbackDir(), "reserve") }

// mayHaveFallbackSessions reports whether there may be sessions in fallbackSessionsDir, the fallback for a full or read-only disk.
func (m *Manager) mayHaveFallbackSessions() bool {
	m.fallbackDirOnce.Do(func() {
		if _, err := os.Lstat(m.fallbackSessionsDir()); err == nil {
			m.fallbackDirExists.Store(true)
		}
	})
	// Check the owner each time: if a cleaner of temporary files removes the directory, another account can create it
	// again.
	return m.fallbackDirExists.Load() && installation.CheckPrivate(m.fallbackDir()) == nil
}

// dirOf returns the directory of a session.
func (m *Manager) dirOf(id string) string {
	if m.mayHaveFallbackSessions() {
		dir := filepath.Join(m.fallbackSessionsDir(), id)
		if _, err := os.Lstat(dir); err == nil {
			return dir
		}
	}
	return filepath.Join(m.SessionsDir, id)
}

// isInFallback reports whether a session is stored in fallbackSessionsDir, the fallback for a full or read-only disk.
func (m *Manager) isInFallback(dir string) bool { return filepath.Dir(dir) == m.fallbackSessionsDir() }

// socketOf returns the path of the socket of the session in dir.
func (m *Manager) socketOf(dir string) string {
	parent := m.RuntimeDir
	if m.isInFallback(dir) {
		parent = m.fallbackDir()
	}
	return filepath.Join(parent, filepath.Base(dir)+".sock")
}

// maxRemovalPasses exceeds the number of markers that agentd creates for an ended session.
const maxRemovalPasses = 8

// remove deletes the files of a session. A concurrent sweep or replay may add a marker to the directory, which takes another pass.
func (m *Manager) remove(id string) (err error) {
	dir := m.dirOf(id)
	os.Remove(m.socketOf(dir))
	for range maxRemovalPasses {
		if err = rmtree.Remove(dir); !errors.Is(err, fs.ErrExist) { // which includes ENOTEMPTY
			break
		}
	}
	return err
}

// ids lists all sessions.
func (m *Manager) ids() (ids []string, _ error) {
	dirs := []string{m.SessionsDir}
	if m.mayHaveFallbackSessions() {
		dirs = append(dirs, m.fallbackSessionsDir())
	}

	for _, dir := range dirs {
		entries, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("cannot list sessions: %w", err)
		}
		for _, e := range entries {
			if wire.IsSessionID(e.Name()) {
				ids = append(ids, e.Name())
			}
		}
	}

	return ids, nil
}

// createDirWithRecord creates a session's directory and writes the session record into it.
func (m *Manager) createDirWithRecord(r record) (string, error) {
	if n := freeBytes(m.SessionsDir); n >= 0 && n < minFree {
		m.Sweep(time.Now())
	}

	if !isNearlyFull(filepath.Dir(m.SessionsDir)) {
		if dir, err := m.makeDirIn(m.SessionsDir, r); err == nil {
			return dir, nil
		}
	}

	if dir, ok := m.makeDirInFallback(r); ok {
		return dir, nil
	}

	dir, err := m.makeDirIn(m.SessionsDir, r) // the remaining space, or root's reserved blocks, may still be enough
	if err != nil {
		return "", fmt.Errorf("cannot create session directory: %w", err)
	}

	return dir, nil
}

func (m *Manager) makeDirInFallback(r record) (dir string, ok bool) {
	if fallback, err := installation.PrepareFallbackRuntimeDir(m.Dirs()); err != nil || isNearlyFull(fallback) {
		return "", false
	}
	m.fallbackDirExists.Store(true)
	dir, err := m.makeDirIn(m.fallbackSessionsDir(), r)
	return dir, err == nil
}

// isNearlyFull reports whether a file system has too little space for a session.
func isNearlyFull(dir string) bool {
	disk, _ := diskspace.Of(dir) // an unknown disk has no limit
	return disk.FreeBytesBelow(neededBytes) || disk.FreeInodesBelow(neededInodes)
}

func (m *Manager) makeDirIn(parent string, r record) (string, error) {
	dir := filepath.Join(parent, r.ID)
	r.HostSocket = m.socketOf(dir)
	b, err := json.Marshal(r)
	if err != nil {
		return "", err
	}

	if err := os.MkdirAll(parent, 0o700); err != nil {
		return "", err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}

	// The record is not synced: a power failure ends the session anyway, unless shim.PersistAsUnfinished follows.
	err = os.WriteFile(filepath.Join(dir, recordFile), b, 0o600)
	for name, content := range r.extraFiles {
		if err == nil && len(content) > 0 {
			err = os.WriteFile(filepath.Join(dir, name), content, 0o600)
		}
	}
	if err != nil {
		rmtree.Remove(dir)
	}

	return dir, err
}
