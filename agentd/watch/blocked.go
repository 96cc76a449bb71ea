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

// blocks reports whether fsnotify stops at this entry.
func blocks(at string) bool { return unix.Access(at, unix.R_OK) != nil }

// remember records that the client knows of an entry.
func (l *nameScan) remember(at string) {
	dir := filepath.Dir(at)
	if l.entries[dir] == nil {
		l.entries[dir] = map[string]bool{}
	}
	l.entries[dir][filepath.Base(at)] = true
	if blocks(at) {
		l.blocked[dir] = true
	}
}

// knows reports whether the client knows of an entry.
func (l *nameScan) knows(at string) bool { return l.entries[filepath.Dir(at)][filepath.Base(at)] }

// listBlocked reports the entries that have come and gone in blocked directories.
func (l *nameScan) listBlocked() error {
	for dir := range l.blocked {
		if err := l.listAgain(dir); err != nil {
			return err
		}
	}
	return nil
}

func (l *nameScan) listAgain(dir string) error {
	delete(l.blocked, dir)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil // the watch of the parent directory reports the change
	}

	present := map[string]bool{}
	for _, e := range entries {
		present[e.Name()] = true
		at := filepath.Join(dir, e.Name())
		if l.knows(at) {
			l.remember(at)
			continue
		}

		if e.Type().IsRegular() {
			l.notify.Add(at) // fsnotify has not opened the file; if that fails, only its later changes are missed
		}
		if err := l.found(at, e.IsDir()); err != nil {
			return err
		}
	}

	for name := range l.entries[dir] {
		if present[name] {
			continue
		}
		if err := l.process(fsnotify.Event{Name: filepath.Join(dir, name), Op: fsnotify.Remove}); err != nil {
			return err
		}
	}

	return nil
}
