package watch

import (
	"os"
	"path/filepath"

	"github.com/fsnotify/fsnotify"
	"golang.org/x/sys/unix"
)

// With kqueue, fsnotify finds new entries by listing a directory and opening each entry. It stops at the first one that
// it cannot open, such as the dangling symbolic link that Emacs uses as a lock, and reports nothing about the names
// after it. Such a directory is "blocked". An fsnotifyScan lists blocked directories itself, every existenceCheckInterval.

// isUnreadableEntry reports whether fsnotify stops at this entry.
func isUnreadableEntry(at string) bool { return unix.Access(at, unix.R_OK) != nil }

// markReported records that the client knows of an entry.
func (l *fsnotifyScan) markReported(at string) {
	dir := filepath.Dir(at)
	if l.reportedNamesByDir[dir] == nil {
		l.reportedNamesByDir[dir] = map[string]bool{}
	}
	l.reportedNamesByDir[dir][filepath.Base(at)] = true
	if isUnreadableEntry(at) {
		l.polledDirs[dir] = true
	}
}

// wasReported reports whether the client knows of an entry.
func (l *fsnotifyScan) wasReported(at string) bool {
	return l.reportedNamesByDir[filepath.Dir(at)][filepath.Base(at)]
}

// rescanPolledDirs reports the entries that have come and gone in blocked directories.
func (l *fsnotifyScan) rescanPolledDirs() error {
	for dir := range l.polledDirs {
		if err := l.rescanDir(dir); err != nil {
			return err
		}
	}
	return nil
}

func (l *fsnotifyScan) rescanDir(dir string) error {
	delete(l.polledDirs, dir)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil // the watch of the parent directory reports the change
	}

	present := map[string]bool{}
	for _, e := range entries {
		present[e.Name()] = true
		at := filepath.Join(dir, e.Name())
		if l.wasReported(at) {
			l.markReported(at)
			continue
		}

		if e.Type().IsRegular() {
			l.watcher.Add(at) // fsnotify has not opened the file; if that fails, only its later changes are missed
		}
		if err := l.handleListedEntry(at, e.IsDir()); err != nil {
			return err
		}
	}

	for name := range l.reportedNamesByDir[dir] {
		if present[name] {
			continue
		}
		if err := l.handleEvent(fsnotify.Event{Name: filepath.Join(dir, name), Op: fsnotify.Remove}); err != nil {
			return err
		}
	}

	return nil
}
