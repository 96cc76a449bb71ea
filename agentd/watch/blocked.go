package watch

import (
	"os"
	"path/filepath"

	"github.com/fsnotify/fsnotify"
	"golang.org/x/sys/unix"
)

// With kqueue, fsnotify finds new entries by listing a directory and opening each entry. It stops at the first one that
// it cannot open, such as the dangling symbolic link that Emacs uses as a lock, and reports nothing about the names
// after it. Such a directory is "blocked". A nameScan lists blocked directories itself, every existsInterval.

// stopsFsnotify reports whether fsnotify stops at this entry.
func stopsFsnotify(at string) bool { return unix.Access(at, unix.R_OK) != nil }

// markReported records that the client knows of an entry.
func (l *nameScan) markReported(at string) {
	dir := filepath.Dir(at)
	if l.namesByDir[dir] == nil {
		l.namesByDir[dir] = map[string]bool{}
	}
	l.namesByDir[dir][filepath.Base(at)] = true
	if stopsFsnotify(at) {
		l.blockedDirs[dir] = true
	}
}

// wasReported reports whether the client knows of an entry.
func (l *nameScan) wasReported(at string) bool {
	return l.namesByDir[filepath.Dir(at)][filepath.Base(at)]
}

// rescanBlocked reports the entries that have come and gone in blocked directories.
func (l *nameScan) rescanBlocked() error {
	for dir := range l.blockedDirs {
		if err := l.rescanDir(dir); err != nil {
			return err
		}
	}
	return nil
}

func (l *nameScan) rescanDir(dir string) error {
	delete(l.blockedDirs, dir)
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

	for name := range l.namesByDir[dir] {
		if present[name] {
			continue
		}
		if err := l.process(fsnotify.Event{Name: filepath.Join(dir, name), Op: fsnotify.Remove}); err != nil {
			return err
		}
	}

	return nil
}
