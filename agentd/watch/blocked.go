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
func (s *fsnotifyScan) markReported(at string) {
	dir := filepath.Dir(at)
	if s.reportedNamesByDir[dir] == nil {
		s.reportedNamesByDir[dir] = map[string]bool{}
	}
	s.reportedNamesByDir[dir][filepath.Base(at)] = true
	if isUnreadableEntry(at) {
		s.polledDirs[dir] = true
	}
}

// wasReported reports whether the client knows of an entry.
func (s *fsnotifyScan) wasReported(at string) bool {
	return s.reportedNamesByDir[filepath.Dir(at)][filepath.Base(at)]
}

// rescanPolledDirs reports the entries that have come and gone in blocked directories.
func (s *fsnotifyScan) rescanPolledDirs() error {
	for dir := range s.polledDirs {
		if err := s.rescanDir(dir); err != nil {
			return err
		}
	}
	return nil
}

func (s *fsnotifyScan) rescanDir(dir string) error {
	delete(s.polledDirs, dir)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil // the watch of the parent directory reports the change
	}

	present := map[string]bool{}
	for _, e := range entries {
		present[e.Name()] = true
		at := filepath.Join(dir, e.Name())
		if s.wasReported(at) {
			s.markReported(at)
			continue
		}

		if e.Type().IsRegular() {
			s.watcher.Add(at) // fsnotify has not opened the file; if that fails, only its later changes are missed
		}
		if err := s.handleListedEntry(at, e.IsDir()); err != nil {
			return err
		}
	}

	for name := range s.reportedNamesByDir[dir] {
		if present[name] {
			continue
		}
		if err := s.handleEvent(fsnotify.Event{Name: filepath.Join(dir, name), Op: fsnotify.Remove}); err != nil {
			return err
		}
	}

	return nil
}
