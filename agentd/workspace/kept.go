package workspace

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/diskspace"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/plugins/sdk/floor"
)

// A workspace is moved aside with two renames, which need no free space: its directory becomes .NAME@SUFFIX in the same parent,
// and then its record becomes NAME@SUFFIX.kept. After a crash between them, the next Remove derives the same name. The record's
// modification time is that of the removal. Older agents ignore both entries.

const (
	keptExtension     = ".kept"
	retention         = 14 * 24 * time.Hour
	lowDiskRetention  = 24 * time.Hour
	fullDiskRetention = time.Hour
	// minSizeToFree is the least size, in bytes, of work that is deleted to make room.
	minSizeToFree = 1 << 20
	sweepInterval = 5 * time.Minute
)

func keptPath(r *record, keptName string) string {
	return filepath.Join(filepath.Dir(r.Path), "."+keptName)
}

func (m *Manager) keptRecordPath(keptName string) string {
	return filepath.Join(m.Dir, recordsDir, keptName+keptExtension)
}

// chooseKeptName returns the name under which a workspace is kept. A later workspace with the same name gets another one.
func (m *Manager) chooseKeptName(r *record) string {
	for n := max(0, r.CreatedAt.Unix()); ; n++ {
		name := r.Name + "@" + strconv.FormatInt(n, 36)
		if _, err := os.Lstat(m.keptRecordPath(name)); err != nil {
			return name
		}
	}
}

// moveAside renames the directory of a workspace. git links worktrees by absolute paths, so moveAside then tries to repair them.
func (m *Manager) moveAside(ctx context.Context, r *record, to string) error {
	from := realPath(r.Path)
	if err := durable.Rename(r.Path, to); err != nil {
		return err
	}

	g, noGit := m.newGit(ctx, r, nil)
	if noGit != nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, gitReadTimeout)
	defer cancel()

	var in treeContents
	in.scan(ctx, to, true)
	for _, dir := range append(in.checkouts, in.bareGitDirs...) {
		paths, _ := g.linkedWorktrees(ctx, dir)
		for _, path := range paths {
			if rest, isInside := strings.CutPrefix(path, from+"/"); isInside {
				path = filepath.Join(to, rest)
			}
			g.run(ctx, dir, "worktree", "repair", path)
		}
	}

	return nil
}

// deleteOrRenameRecord ends a removal. It returns nil if the directory has not been moved aside.
func (m *Manager) deleteOrRenameRecord(r *record, keptName string) (*wire.KeptWorkspace, error) {
	if !mayExist(keptPath(r, keptName)) {
		return nil, durable.Remove(m.recordPath(r.Name))
	}

	m.touchLastUsed(r.Name)
	if err := durable.Rename(m.recordPath(r.Name), m.keptRecordPath(keptName)); err != nil {
		return nil, err
	}

	kept, err := m.loadKept(keptName)
	if err == nil {
		shortenExpiryIfDiskLow(kept)
	}

	return kept, err
}

func (m *Manager) loadKept(keptName string) (*wire.KeptWorkspace, error) {
	if !wire.IsKeptWorkspaceName(keptName) {
		return nil, notFoundError(keptName)
	}

	info, err := os.Stat(m.keptRecordPath(keptName))
	if err != nil {
		return nil, notFoundError(keptName)
	}

	name, _, _ := strings.Cut(keptName, "@")
	r, err := m.readRecord(m.keptRecordPath(keptName), name, "."+keptName)
	if err != nil {
		return nil, err
	}

	until := wire.Time{Time: info.ModTime().Add(retention).UTC()}
	return &wire.KeptWorkspace{Name: keptName, Path: r.Path, KeptUntil: until, OnlyIgnoredFiles: r.OnlyIgnoredFiles}, nil
}

// ListKept lists the directories that were moved aside and are still there, the oldest first. The result is not nil.
func (m *Manager) ListKept() []wire.KeptWorkspace {
	all := m.keptRecords()
	for i := range all {
		shortenExpiryIfDiskLow(&all[i])
	}
	return slices.DeleteFunc(all, func(k wire.KeptWorkspace) bool { return !mayExist(k.Path) })
}

// keptRecords skips what it cannot read, so such work is never deleted.
func (m *Manager) keptRecords() []wire.KeptWorkspace {
	all := []wire.KeptWorkspace{}
	entries, _ := os.ReadDir(filepath.Join(m.Dir, recordsDir))
	for _, e := range entries {
		if kept, err := m.loadKept(strings.TrimSuffix(e.Name(), keptExtension)); err == nil {
			all = append(all, *kept)
		}
	}
	slices.SortFunc(all, func(a, b wire.KeptWorkspace) int { return a.KeptUntil.Compare(b.KeptUntil.Time) })
	return all
}

// DeleteKept deletes a directory that was moved aside.
func (m *Manager) DeleteKept(keptName string) error {
	kept, err := m.loadKept(keptName)
	if err != nil {
		return err
	}
	if err := rmtree.Remove(kept.Path); err != nil {
		return fmt.Errorf("cannot delete the removed workspace: %w", err)
	}
	m.Log.Info("deleted the files of a removed workspace", "workspace", keptName)
	return durable.Remove(m.keptRecordPath(keptName))
}

// SweepKeptLoop deletes kept directories when they are due, until the context ends.
func (m *Manager) SweepKeptLoop(ctx context.Context) {
	ticker := time.NewTicker(sweepInterval)
	defer ticker.Stop()
	for {
		m.sweepKept(ctx, time.Now(), diskOf)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

func (m *Manager) sweepKept(ctx context.Context, now time.Time, diskOf func(path string) diskSpace) {
	var ignored, unsaved []wire.KeptWorkspace
	for _, kept := range m.keptRecords() {
		if kept.OnlyIgnoredFiles {
			ignored = append(ignored, kept)
		} else {
			unsaved = append(unsaved, kept)
		}
	}

	for _, kept := range append(ignored, unsaved...) { // deleting the former may make enough room
		age := retention - kept.KeptUntil.Sub(now)
		isDue := age >= retention
		if !isDue && age >= diskOf(kept.Path).retentionOf(kept) {
			isDue = m.measureUsage(ctx, wire.Workspace{Name: kept.Name, Path: kept.Path}).SizeBytes >= minSizeToFree
		}
		if isDue && ctx.Err() == nil && m.DeleteKept(kept.Name) != nil {
			m.Log.Warn("cannot delete the files of a removed workspace", "workspace", kept.Name) // the error has paths (R39)
		}
	}
}

// diskSpace has the sizes of a file system in bytes. Both are 0 if they are unknown.
type diskSpace struct{ free, total uint64 }

func diskOf(path string) diskSpace {
	d, _ := diskspace.Of(path)
	return diskSpace{free: uint64(d.FreeBytes), total: uint64(d.TotalBytes)}
}

// retentionOf returns how long a directory stays on this disk. The limits are those of the blocker disk_floor, except on a small disk.
func (d diskSpace) retentionOf(kept wire.KeptWorkspace) time.Duration {
	switch {
	case d.free >= min(floor.DiskWarn, d.total/10):
		return retention
	case kept.OnlyIgnoredFiles: // however recent, they go before any unsaved work
		return 0
	case d.free < min(floor.DiskBlock, d.total/10):
		return fullDiskRetention
	}
	return lowDiskRetention
}

// shortenExpiryIfDiskLow moves KeptUntil forward if the disk is low already.
func shortenExpiryIfDiskLow(kept *wire.KeptWorkspace) {
	kept.KeptUntil.Time = kept.KeptUntil.Add(diskOf(kept.Path).retentionOf(*kept) - retention)
}
