package backup

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/system/diskspace"
	"fleet.example/fleet/core/system/durable"
)

const (
	// LatestLink is the name of a hard link to the newest backup in a Dir. Of a symbolic link, rsync -a would copy only the link.
	LatestLink = "latest.backup"
	// MaxBackups is the usual number of backups in a Dir: a week of nights.
	MaxBackups = 7
	// minFreeBytes stay free on the disk, so that a backup does not stop the plane.
	minFreeBytes = 128 << 20

	nameLayout  = "server-20060102T150405.000Z.backup"
	partialFile = ".partial"
)

// Dir is a directory of backups. Only one process may add to it at a time.
type Dir struct {
	Path      string
	FreeBytes func(path string) (bytes int64, err error) // FreeBytes, except in tests
}

// FreeBytes returns how much every account can still write to the file system of a path.
func FreeBytes(path string) (int64, error) {
	disk, err := diskspace.Of(path)
	return disk.FreeBytes, err
}

// WriteAndPrune stores what write() writes, removes old backups, and returns the new one's path. Everybody may read it, so
// that copying it off the host needs no root.
func (d Dir) WriteAndPrune(now time.Time, write func(io.Writer) error) (string, error) {
	partial := filepath.Join(d.Path, partialFile)
	if err := durable.Remove(partial); err != nil {
		return "", err
	}
	defer os.Remove(partial)

	if err := d.prune(); err != nil { // the disk can have filled up since the last backup
		return "", err
	}
	if err := d.writeFile(partial, write); err != nil {
		return "", err
	}

	name := now.UTC().Format(nameLayout)
	path := filepath.Join(d.Path, name)
	if err := durable.Rename(partial, path); err != nil {
		return "", err
	}

	if os.Link(path, partial) != nil { // some file systems have no hard links
		if err := os.Symlink(name, partial); err != nil {
			return "", err
		}
	}

	if err := durable.Rename(partial, filepath.Join(d.Path, LatestLink)); err != nil {
		return "", err
	}

	return path, d.prune()
}

// LatestName returns the name of the backup that LatestLink links to. It returns "" if LatestLink is missing, or is a
// person's own file.
func (d Dir) LatestName() string {
	latest, err := os.Stat(filepath.Join(d.Path, LatestLink))
	if err != nil {
		return ""
	}
	entries, _ := os.ReadDir(d.Path) // an unreadable directory has no such backup
	for _, e := range entries {
		if info, err := e.Info(); err == nil && e.Name() != LatestLink && os.SameFile(info, latest) {
			return e.Name()
		}
	}
	return ""
}

func (d Dir) writeFile(path string, write func(io.Writer) error) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()
	buffered := bufio.NewWriterSize(minFreeSpaceWriter{d, file}, 1<<20)
	if err := write(buffered); err != nil {
		return err
	}
	return errors.Join(buffered.Flush(), durable.ChmodIfSupported(file, 0o644), file.Sync())
}

// minFreeSpaceWriter is a writer that fails before the disk is full.
type minFreeSpaceWriter struct {
	dir  Dir
	file *os.File
}

func (s minFreeSpaceWriter) Write(p []byte) (int, error) {
	if free, err := s.dir.FreeBytes(s.dir.Path); err == nil && free-int64(len(p)) < minFreeBytes {
		return 0, fmt.Errorf("it would leave less than %d MiB free in %s: %w", minFreeBytes>>20, s.dir.Path, syscall.ENOSPC)
	}
	return s.file.Write(p)
}

// prune keeps the newest MaxBackups backups, and the first one of as many days, because the plane can request any number of
// them. While they take more of the disk than is free, it removes the oldest. It keeps the latest one, whatever the clock has said.
func (d Dir) prune() error {
	entries, err := os.ReadDir(d.Path)
	if err != nil {
		return err
	}

	var backups []os.FileInfo
	var total int64
	for _, e := range entries {
		_, otherName := time.Parse(nameLayout, e.Name())
		if info, err := e.Info(); err == nil && otherName == nil {
			backups = append(backups, info)
			total += info.Size()
		}
	}

	firstOfDay := map[string]string{}
	for _, b := range backups {
		firstOfDay[dayOf(b)] = cmp.Or(firstOfDay[dayOf(b)], b.Name())
	}

	latest := d.LatestName() // without the link, the last name stays
	count, unvisited := len(backups), len(backups)
	for _, old := range slices.DeleteFunc(backups, func(b os.FileInfo) bool { return b.Name() == latest }) {
		free, err := d.FreeBytes(d.Path)
		if err != nil || count == 1 {
			return err
		}

		isRecent := unvisited <= MaxBackups
		isDaily := firstOfDay[dayOf(old)] == old.Name() && len(firstOfDay) <= MaxBackups
		unvisited--
		isWanted := isRecent || isDaily
		if isWanted && total <= free {
			continue
		}

		if err := durable.Remove(filepath.Join(d.Path, old.Name())); err != nil {
			return err
		}
		if firstOfDay[dayOf(old)] == old.Name() {
			delete(firstOfDay, dayOf(old))
		}
		count--
		total -= old.Size()
	}

	return nil
}

func dayOf(backup os.FileInfo) string {
	day, _, _ := strings.Cut(backup.Name(), "T")
	return day
}
