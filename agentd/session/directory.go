package session

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/agentd/installation"
	"fleet.example/fleet/core/wire"
)

// People need a session to repair a disk that is full or read-only. If a session's directory cannot be created
// in the data directory, it is created in the "reserve", a subdirectory of the runtime directory. A session
// stays where it was created. The reserve is usually in memory, so its sessions keep less output.
const (
	reserveLimit = 4 << 20  // output limit, in bytes, for a session stored in the runtime directory
	reserveBytes = 16 << 20 // total size limit for the ended sessions in the runtime directory

	// A session needs this many free bytes and inodes to start and to record its exit status.
	neededBytes  = 256 << 10
	neededInodes = 16
)

func (m *Manager) reserveDir() string { return filepath.Join(m.Run, "reserve") }

// usesReserve reports whether there may be sessions in reserveDir, the fallback for a full or read-only disk.
func (m *Manager) usesReserve() bool {
	m.findReserve.Do(func() {
		if installation.CheckPrivate(m.reserveDir()) == nil { // under /tmp, another account could have created it
			m.hasReserve.Store(true)
		}
	})
	return m.hasReserve.Load()
}

// dirOf returns the directory of a session.
func (m *Manager) dirOf(id string) string {
	if m.usesReserve() {
		dir := filepath.Join(m.reserveDir(), id)
		if _, err := os.Lstat(dir); err == nil {
			return dir
		}
	}
	return filepath.Join(m.Dir, id)
}

// inReserve reports whether a session is stored in reserveDir, the fallback for a full or read-only disk.
func (m *Manager) inReserve(dir string) bool { return filepath.Dir(dir) == m.reserveDir() }

// ids lists all sessions.
func (m *Manager) ids() (ids []string, _ error) {
	dirs := []string{m.Dir}
	if m.usesReserve() {
		dirs = append(dirs, m.reserveDir())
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

// makeDir creates a session's directory and writes the session record into it.
func (m *Manager) makeDir(id string, record []byte) (string, error) {
	if n := freeBytes(m.Dir); n >= 0 && n < minFree {
		m.Sweep(time.Now())
	}
	if !nearlyFull(filepath.Dir(m.Dir)) {
		if dir, err := makeDirIn(m.Dir, id, record); err == nil {
			return dir, nil
		}
	}
	if installation.CheckPrivate(m.Run) == nil && !nearlyFull(m.Run) {
		m.hasReserve.Store(true)
		if dir, err := makeDirIn(m.reserveDir(), id, record); err == nil {
			return dir, nil
		}
	}
	dir, err := makeDirIn(m.Dir, id, record) // the remaining space, or root's reserved blocks, may still be enough
	if err != nil {
		return "", fmt.Errorf("cannot create session directory: %w", err)
	}
	return dir, nil
}

// nearlyFull reports whether a file system has too little space for a session. A file system without a limit
// reports zero total blocks or inodes.
func nearlyFull(dir string) bool {
	var st unix.Statfs_t
	return unix.Statfs(dir, &st) == nil && (st.Blocks > 0 && st.Bavail*uint64(st.Bsize) < neededBytes || st.Files > 0 && st.Ffree < neededInodes)
}

func makeDirIn(parent, id string, record []byte) (string, error) {
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return "", err
	}
	dir := filepath.Join(parent, id)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	// The record is not synced: a power failure ends the session anyway.
	err := os.WriteFile(filepath.Join(dir, recordFile), record, 0o600)
	if err != nil {
		os.RemoveAll(dir)
	}
	return dir, err
}
