package watch

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/fsnotify/fsnotify"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/macprivacy"
)

// fsnotifyScan watches a tree by name, for systems without inotify. It can miss a directory that is
// renamed while it is being opened, and it reports a rename as a removal and a creation.
type fsnotifyScan struct {
	target          *Target
	watcher         *fsnotify.Watcher
	watchedDirs     map[string]bool // watched directories by absolute path
	report          func(wire.WatchEvent) error
	listedEventType string

	changes            <-chan fsnotify.Event      // watcher.Events, except in tests
	reportedNamesByDir map[string]map[string]bool // the names in each watched directory
	polledDirs         map[string]bool            // see isUnreadableEntry
}

func newFsnotifyScan(t *Target) (*fsnotifyScan, error) {
	if !t.MayOpenByPath {
		return nil, &wire.Refusal{
			Code: wire.CodeForbidden,
			Msg:  "cannot watch " + t.Path + " with a workspace token: on this system, the watch could follow a symlink out of the workspace",
		}
	}

	n, err := fsnotify.NewWatcher()
	if err == nil {
		if err = n.Add(t.Path); err != nil {
			n.Close()
		}
	}
	if err != nil {
		return nil, fsnotifyError(err, t.Path)
	}

	return &fsnotifyScan{target: t, watcher: n, watchedDirs: map[string]bool{t.Path: true}, listedEventType: wire.WatchExists,
		changes: n.Events, reportedNamesByDir: map[string]map[string]bool{}, polledDirs: map[string]bool{}}, nil
}

func fsnotifyError(err error, path string) error {
	switch {
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE), errors.Is(err, syscall.ENOSPC):
		return &wire.Refusal{
			Code: wire.CodeWatchLimit,
			Msg:  fmt.Sprintf("cannot watch %s: too many open files (on this system, a watch keeps every file open)", path),
			Hint: "raise the limit on open files (kern.maxfilesperproc on darwin), or watch fewer files, for example with --shallow",
		}
	case errors.Is(err, fs.ErrPermission):
		return &wire.Refusal{Code: wire.CodeForbidden, Msg: fmt.Sprintf("the account does not have permission to read %s", path),
			Hint: macprivacy.FullDiskAccessHint(runtime.GOOS, err, path)}
	}

	return &wire.Refusal{Code: wire.CodeInternal, Msg: fmt.Sprintf("cannot watch %s: %v", path, err)}
}

func (s *fsnotifyScan) close() { s.watcher.Close() }

func (s *fsnotifyScan) run(ctx context.Context, t *reporter) error {
	s.report = t.checkPathAndReport
	err := s.reportAndWatchEntries(s.target.Path)
	if err == nil {
		s.listedEventType = wire.WatchCreated
		err = t.reportReady()
	}

	pollTicker := time.NewTicker(existenceCheckInterval)
	defer pollTicker.Stop()

	for err == nil {
		select {
		case <-ctx.Done():
			err = ctx.Err()
		case <-pollTicker.C:
			if err = s.target.checkStillAtPath(); err == nil {
				err = s.rescanPolledDirs()
			}
		case ev, ok := <-s.changes:
			if !ok {
				return errors.New("the operating system stopped the watch")
			}
			err = s.handleEvent(ev)
		case failed := <-s.watcher.Errors:
			if errors.Is(failed, fs.ErrNotExist) {
				continue // fsnotify could not open an entry, such as a dangling symbolic link
			}
			if errors.Is(failed, fsnotify.ErrEventOverflow) {
				err = overflowError{wire.OverflowKernel}
			} else if err = fsnotifyError(failed, s.target.Path); failed == nil {
				return errors.New("the operating system stopped the watch")
			}
		}
	}

	return err
}

// reportAndWatchEntries reports the entries of a directory that is already watched, and watches its
// subdirectories.
func (s *fsnotifyScan) reportAndWatchEntries(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the watch of the parent directory reports the removal
	}
	if err != nil && dir == s.target.Path {
		return fsnotifyError(err, dir)
	}

	for _, e := range entries {
		if err := s.handleListedEntry(filepath.Join(dir, e.Name()), e.IsDir()); err != nil {
			return err
		}
	}

	return nil
}

// handleListedEntry emits an event for a directory entry. If the entry is a subdirectory, the scan also watches it.
func (s *fsnotifyScan) handleListedEntry(at string, dir bool) error {
	s.markReported(at)
	if s.listedEventType != wire.WatchExists || s.target.ReportExisting {
		if err := s.reportEntry(s.listedEventType, at, dir); err != nil {
			return err
		}
	}

	if !dir || !s.target.recursive() || s.watchedDirs[at] {
		return nil
	}

	err := s.watcher.Add(at)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return nil
	case errors.Is(err, fs.ErrPermission):
		return s.report(wire.WatchEvent{Event: wire.WatchUnwatched, Path: s.relativePath(at), IsDirectory: true, Reason: wire.UnwatchedForbidden})
	case err != nil:
		return fsnotifyError(err, at)
	}

	s.watchedDirs[at] = true
	return s.reportAndWatchEntries(at)
}

func (s *fsnotifyScan) relativePath(at string) wire.Bytes {
	return wire.Bytes(strings.TrimPrefix(strings.TrimPrefix(at, s.target.Path), "/"))
}

func (s *fsnotifyScan) reportEntry(event, at string, dir bool) error {
	if filepath.Dir(at) == s.target.Path && !s.target.includesTopLevel(filepath.Base(at)) {
		return nil
	}
	return s.report(wire.WatchEvent{Event: event, Path: s.relativePath(at), IsDirectory: dir})
}

func (s *fsnotifyScan) handleEvent(ev fsnotify.Event) error {
	at := ev.Name
	if at == s.target.Path {
		switch {
		case ev.Has(fsnotify.Remove), ev.Has(fsnotify.Rename):
			return goneError(s.target)
		case ev.Has(fsnotify.Chmod) && s.target.OnlyEntryName == "":
			return s.report(wire.WatchEvent{Event: wire.WatchAttributes, IsDirectory: true})
		}
		return nil
	}

	switch {
	case ev.Has(fsnotify.Create):
		if s.wasReported(at) && isUnreadableEntry(at) {
			return nil // fsnotify reports such an entry again at each change of its directory
		}
		st, err := os.Lstat(at)
		return s.handleListedEntry(at, err == nil && st.IsDir())
	case ev.Has(fsnotify.Remove), ev.Has(fsnotify.Rename):
		dir := s.watchedDirs[at]
		delete(s.reportedNamesByDir[filepath.Dir(at)], filepath.Base(at))
		for d := range s.watchedDirs {
			if d == at || strings.HasPrefix(d, at+"/") {
				s.watcher.Remove(d) // Remove fails if the watch has already ended
				delete(s.watchedDirs, d)
				delete(s.reportedNamesByDir, d)
				delete(s.polledDirs, d)
			}
		}
		return s.reportEntry(wire.WatchRemoved, at, dir)
	case ev.Has(fsnotify.Write):
		if s.watchedDirs[at] {
			return nil // the changes inside the directory have their own events
		}
		return s.reportEntry(wire.WatchModified, at, false)
	case ev.Has(fsnotify.Chmod):
		return s.reportEntry(wire.WatchAttributes, at, s.watchedDirs[at])
	}

	return nil
}
