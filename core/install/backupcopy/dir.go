package backupcopy

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/install/planehost"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

const (
	// LatestFile is the name of the newest copy.
	LatestFile  = "latest.backup"
	stateFile   = LatestFile + ".json"
	partialFile = ".backup.partial"
	lockFile    = ".backup.lock"

	earlierLayout = "fetched-20060102T150405Z.backup"
	keptLayout    = "kept-20060102T150405Z.backup"

	// Week is the age from which a copy is outdated as the newest one, and safe from the server as an earlier one.
	Week = 7 * 24 * time.Hour
)

// Dir is the directory of one server's copies.
type Dir string

func (d Dir) path(name string) string { return filepath.Join(string(d), name) }

// state is the content of stateFile.
type state struct {
	Latest  *wire.BackupFile `json:"latest,omitempty"`
	Partial *wire.BackupFile `json:"partial,omitempty"`
	// RejectedVersion names a backup that was unusable, so that it is not downloaded again and again.
	RejectedVersion string `json:"rejected,omitempty"`
	// FirstUsable is the oldest copy with the plane's current URL and root. Its Version is the name of its file.
	FirstUsable *wire.BackupFile `json:"first_usable,omitempty"`
}

// readState treats a damaged file as empty, which only costs a download.
func (d Dir) readState() (s state) {
	if d == "" || durable.ReadJSON(d.path(stateFile), &s) != nil {
		return state{}
	}
	return s
}

func (d Dir) writeState(s state) error {
	text, err := durable.MarshalUpdate(d.path(stateFile), s)
	if err != nil {
		return err
	}
	return durable.WriteFile(d.path(stateFile), text, 0o600)
}

// Copy is a backup on this workstation.
type Copy struct {
	Path     string
	Bytes    int64
	TakenAt  time.Time // never later than the download, whatever the server has said
	PlaneURL string
	CAPin    string
	source   wire.BackupFile // empty for first.backup
}

// IsOfBackupAt reports whether the copy has the backup that the server recorded at this time.
func (c Copy) IsOfBackupAt(at *wire.Time) bool {
	return at != nil && c.source.Version != "" && c.source.TakenAt.Equal(at.Time)
}

// latest returns false if LatestFile is missing, or is not the file that was downloaded.
func (d Dir) latest() (Copy, bool) {
	source := d.readState().Latest
	info, err := os.Stat(d.path(LatestFile))
	if source == nil || err != nil || info.Size() != source.Bytes {
		return Copy{}, false
	}

	c := Copy{Path: d.path(LatestFile), Bytes: source.Bytes, TakenAt: source.TakenAt.Time,
		PlaneURL: source.PlaneURL, CAPin: source.CAPin, source: *source}
	if c.TakenAt.After(info.ModTime()) {
		c.TakenAt = info.ModTime()
	}
	return c, true
}

// Newest returns the latest copy, or first.backup if that is newer. It returns false if the directory has neither.
func (d Dir) Newest() (Copy, bool) {
	if d == "" {
		return Copy{}, false
	}

	latest, hasLatest := d.latest()
	first, hasFirst := planehost.FindFirstBackup(string(d))
	isFirstSuperseded := hasLatest && !first.SavedAt.After(latest.TakenAt)
	if !hasFirst || isFirstSuperseded {
		return latest, hasLatest
	}
	return Copy{Path: first.Path, Bytes: first.Bytes, TakenAt: first.SavedAt, PlaneURL: first.PlaneURL, CAPin: first.CAPin}, true
}

// HasBackupAt reports whether the directory has the backup that the server recorded at this time.
func (d Dir) HasBackupAt(at *wire.Time) bool {
	latest, _ := d.latest()
	return latest.IsOfBackupAt(at)
}

// IsIncomplete reports whether a download has not finished.
func (d Dir) IsIncomplete() bool { return d.readState().Partial != nil }

// ClaimAttempt reports whether the last attempt is at least this long ago. If so, it records a new one.
func (d Dir) ClaimAttempt(interval time.Duration, now time.Time) bool {
	if info, err := os.Stat(d.path(lockFile)); err == nil && now.Sub(info.ModTime()).Abs() < interval {
		return false
	}
	lock, err := d.openLock()
	if err != nil {
		return false
	}
	defer lock.Close()
	return os.Chtimes(lock.Name(), now, now) == nil
}

func (d Dir) openLock() (*os.File, error) {
	return os.OpenFile(d.path(lockFile), os.O_RDWR|os.O_CREATE, 0o600)
}

// replaceLatest makes the finished download the newest copy.
func (d Dir) replaceLatest(source wire.BackupFile, predatesRotation func(url, pin string) bool, now time.Time) error {
	if err := os.Chtimes(d.path(partialFile), now, now); err != nil {
		return err
	}

	previous, isOwn := d.latest()
	name, err := d.setLatestAside(isOwn, source.Bytes)
	if err != nil {
		return err
	}
	if err := durable.Rename(d.path(partialFile), d.path(LatestFile)); err != nil {
		return err
	}

	first := d.readState().FirstUsable
	if isOwn && (first == nil || predatesRotation(first.PlaneURL, first.CAPin)) {
		first = &wire.BackupFile{Version: name, PlaneURL: previous.PlaneURL, CAPin: previous.CAPin}
	}
	if err := d.writeState(state{Latest: &source, FirstUsable: first}); err != nil {
		return err
	}
	return d.pruneEarlier(cmp.Or(first, &wire.BackupFile{}).Version, now)
}

// setLatestAside returns the file's new name. The user's own download of the new backup, which has newBytes, is not kept forever.
func (d Dir) setLatestAside(isOwn bool, newBytes int64) (string, error) {
	info, err := os.Lstat(d.path(LatestFile))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}

	layout := keptLayout
	if isOwn || info.Size() == newBytes {
		layout = earlierLayout
	}
	name := info.ModTime().UTC().Format(layout)
	return name, os.Rename(d.path(LatestFile), d.path(name))
}

// pruneEarlier keeps the newest copy that is a week old, and the one that will be next. A rotation makes those useless, so it
// also keeps firstUsable until a later copy is a week old.
func (d Dir) pruneEarlier(firstUsable string, now time.Time) error {
	entries, err := os.ReadDir(string(d)) // the names sort by time
	if err != nil {
		return err
	}

	var names []string
	weekOld := 0
	for _, entry := range entries {
		if fetchedAt, err := time.Parse(earlierLayout, entry.Name()); err == nil {
			names = append(names, entry.Name())
			if now.Sub(fetchedAt) >= Week {
				weekOld++
			}
		}
	}

	for i, name := range names {
		isNeeded := i == weekOld-1 || i == weekOld || (name == firstUsable && i > weekOld)
		if !isNeeded {
			err = errors.Join(err, os.Remove(d.path(name)))
		}
	}
	return err
}
