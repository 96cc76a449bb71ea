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
	keptExtension  = ".kept"
	keepFor        = 14 * 24 * time.Hour
	keepOnLowDisk  = 24 * time.Hour
	keepOnFullDisk = time.Hour
	// worthFreeing is the least size, in bytes, of work that is deleted to make room.
	worthFreeing  = 1 << 20
	sweepInterval = 5 * time.Minute
)

func keptPath(r *record, keptName string) string {
	return filepath.Join(filepath.Dir(r.Path), "."+keptName)
}

func (m *Manager) keptRecord(keptName string) string {
	return filepath.Join(m.Dir, recordsDir, keptName+keptExtension)
}

// keptName returns the name under which a workspace is kept. A later workspace with the same name gets another one.
func (m *Manager) keptName(r *record) string {
	for n := max(0, r.CreatedAt.Unix()); ; n++ {
		name := r.Name + "@" + strconv.FormatInt(n, 36)
		if _, err := os.Lstat(m.keptRecord(name)); err != nil {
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

	g, noGit := m.git(ctx, r, nil)
	if noGit != nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()

	var in contents
	in.scan(ctx, to, true)
	for _, dir := range append(in.checkouts, in.gitDirs...) {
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

// retireRecord ends a removal. It returns nil if the directory has not been moved aside.
func (m *Manager) retireRecord(r *record, keptName string) (*wire.KeptWorkspace, error) {
	if !exists(keptPath(r, keptName)) {
		return nil, durable.Remove(m.recordPath(r.Name))
	}

	m.markUsed(r.Name)
	if err := durable.Rename(m.recordPath(r.Name), m.keptRecord(keptName)); err != nil {
		return nil, err
	}

	kept, err := m.loadKept(keptName)
	if err == nil {
		shortenForDisk(kept)
	}

	return kept, err
}

func (m *Manager) loadKept(keptName string) (*wire.KeptWorkspace, error) {
	if !wire.IsKeptName(keptName) {
		return nil, missing(keptName)
	}

	info, err := os.Stat(m.keptRecord(keptName))
	if err != nil {
		return nil, missing(keptName)
	}

	name, _, _ := strings.Cut(keptName, "@")
	r, err := m.read(m.keptRecord(keptName), name, "."+keptName)
	if err != nil {
		return nil, err
	}

	return &wire.KeptWorkspace{Name: keptName, Path: r.Path, Until: wire.Time{Time: info.ModTime().Add(keepFor).UTC()}}, nil
}

// Kept lists the directories that were moved aside and are still there, the oldest first. The result is not nil.
func (m *Manager) Kept() []wire.KeptWorkspace {
	all := m.keptRecords()
	for i := range all {
		shortenForDisk(&all[i])
	}
	return slices.DeleteFunc(all, func(k wire.KeptWorkspace) bool { return !exists(k.Path) })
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
	slices.SortFunc(all, func(a, b wire.KeptWorkspace) int { return a.Until.Compare(b.Until.Time) })
	return all
}

// Free deletes a directory that was moved aside.
func (m *Manager) Free(keptName string) error {
	kept, err := m.loadKept(keptName)
	if err != nil {
		return err
	}
	if err := rmtree.Remove(kept.Path); err != nil {
		return fmt.Errorf("cannot delete the removed workspace: %w", err)
	}
	m.Log.Info("deleted the files of a removed workspace", "workspace", keptName)
	return durable.Remove(m.keptRecord(keptName))
}

// SweepKept deletes kept directories when they are due, until the context ends.
func (m *Manager) SweepKept(ctx context.Context) {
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

func (m *Manager) sweepKept(ctx context.Context, now time.Time, diskOf func(path string) disk) {
	for _, kept := range m.keptRecords() {
		age := keepFor - kept.Until.Sub(now)
		isDue := age >= keepFor
		if !isDue && age >= diskOf(kept.Path).keepsFor() {
			isDue = m.measure(ctx, wire.Workspace{Name: kept.Name, Path: kept.Path}).SizeBytes >= worthFreeing
		}
		if isDue && ctx.Err() == nil && m.Free(kept.Name) != nil {
			m.Log.Warn("cannot delete the files of a removed workspace", "workspace", kept.Name) // the error has paths (R39)
		}
	}
}

// disk has the sizes of a file system in bytes. Both are 0 if they are unknown.
type disk struct{ free, total uint64 }

func diskOf(path string) disk {
	d, _ := diskspace.Of(path)
	return disk{free: uint64(d.FreeBytes), total: uint64(d.TotalBytes)}
}

// keepsFor returns how long work stays on this disk. The limits are those of the blocker disk_floor, except on a small disk.
func (d disk) keepsFor() time.Duration {
	switch {
	case d.free < min(floor.DiskBlock, d.total/10):
		return keepOnFullDisk
	case d.free < min(floor.DiskWarn, d.total/10):
		return keepOnLowDisk
	}
	return keepFor
}

// shortenForDisk moves Until forward if the disk is low already.
func shortenForDisk(kept *wire.KeptWorkspace) {
	kept.Until.Time = kept.Until.Add(diskOf(kept.Path).keepsFor() - keepFor)
}
