package workspace

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// measureTimeout limits the time for measuring all workspaces.
	measureTimeout = 10 * time.Second
	// maxHardLinks limits how many hard-linked files are remembered to avoid counting them twice. Files beyond
	// the limit are counted once per link.
	maxHardLinks = 200_000
)

// touchLastUsed stores the workspace's last-use time as the modification time of its record file. Unlike a new
// field, this needs no free disk space and leaves the record's format unchanged for older agents.
func (m *Manager) touchLastUsed(name string) {
	if err := os.Chtimes(m.recordPath(name), time.Time{}, time.Now()); err != nil {
		m.Log.Debug("cannot record the use of a workspace", "workspace", name, "error", err)
	}
}

// FillUsage fills in each workspace's Usage field. The caller must have set the RunningSessions fields. Each workspace
// but the last gets at most half of the remaining time, so that a very large one cannot starve the others.
func (m *Manager) FillUsage(ctx context.Context, list []wire.Workspace, kept []wire.KeptWorkspace) {
	end := time.Now().Add(measureTimeout)
	left := len(list) + len(kept)
	next := func(w wire.Workspace) *wire.WorkspaceUsage {
		timeoutCtx, cancel := context.WithTimeout(ctx, time.Until(end)/time.Duration(min(2, left)))
		defer cancel()
		left--
		return m.measureUsage(timeoutCtx, w)
	}

	for i := range list {
		list[i].Usage = next(list[i])
	}

	for i := range kept {
		kept[i].Usage = next(wire.Workspace{Name: kept[i].Name, Path: kept[i].Path})
	}
}

// measureUsage computes the disk usage as `du -x` does: it follows no symbolic link inside the workspace and stays
// on one file system.
func (m *Manager) measureUsage(ctx context.Context, w wire.Workspace) *wire.WorkspaceUsage {
	var u wire.WorkspaceUsage
	used := w.CreatedAt.Time
	if st, err := os.Stat(m.recordPath(w.Name)); err == nil {
		used = st.ModTime()
	}

	var root *syscall.Stat_t
	counted := map[uint64]bool{}
	filepath.WalkDir(realPath(w.Path), func(_ string, d fs.DirEntry, err error) error {
		if ctx.Err() != nil {
			u.PartialScan = true
			return fs.SkipAll
		}

		var info fs.FileInfo
		if err == nil {
			info, err = d.Info()
		}
		if err != nil {
			u.PartialScan = u.PartialScan || !errors.Is(err, fs.ErrNotExist)
			return nil
		}

		st := info.Sys().(*syscall.Stat_t)
		switch {
		case root == nil:
			root = st
		case d.IsDir() && st.Dev != root.Dev:
			return fs.SkipDir
		case d.IsDir() || st.Nlink == 1:
		case counted[st.Ino]:
			return nil
		case len(counted) < maxHardLinks:
			counted[st.Ino] = true
		}

		u.SizeBytes += st.Blocks * 512
		if at := info.ModTime(); at.After(used) && !at.After(time.Now()) { // ignore future times, which unpacked files can have
			used = at
		}

		return nil
	})

	if w.RunningSessions > 0 {
		used = time.Now()
	}

	u.LastUsedAt, u.IdleS = wire.Time{Time: used.UTC()}, max(0, time.Since(used).Truncate(time.Second).Seconds())
	return &u
}
