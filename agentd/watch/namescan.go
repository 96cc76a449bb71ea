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

// nameScan watches a tree by name, for systems without inotify. It can miss a directory that is
// renamed while it is being opened, and it reports a rename as a removal and a creation.
type nameScan struct {
	target *Target
	notify *fsnotify.Watcher
	dirs   map[string]bool // watched directories by absolute path
	report func(wire.WatchEvent) error
	kind   string

	changes <-chan fsnotify.Event      // notify.Events, except in tests
	entries map[string]map[string]bool // the names in each watched directory
	blocked map[string]bool            // see blocks
}

func newNameScan(t *Target) (*nameScan, error) {
	if !t.Real {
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
		return nil, nameScanError(err, t.Path)
	}

	return &nameScan{target: t, notify: n, dirs: map[string]bool{t.Path: true}, kind: wire.WatchExists,
		changes: n.Events, entries: map[string]map[string]bool{}, blocked: map[string]bool{}}, nil
}

func nameScanError(err error, path string) error {
	switch {
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE), errors.Is(err, syscall.ENOSPC):
		return &wire.Refusal{
			Code: wire.CodeWatchLimit,
			Msg:  fmt.Sprintf("cannot watch %s: too many open files (on this system, a watch keeps every file open)", path),
			Hint: "raise the limit on open files (kern.maxfilesperproc on darwin), or watch fewer files, for example with --shallow",
		}
	case errors.Is(err, fs.ErrPermission):
		return &wire.Refusal{Code: wire.CodeForbidden, Msg: fmt.Sprintf("the account does not have permission to read %s", path),
			Hint: macprivacy.FileHint(runtime.GOOS, err, path)}
	}

	return &wire.Refusal{Code: wire.CodeInternal, Msg: fmt.Sprintf("cannot watch %s: %v", path, err)}
}

func (l *nameScan) close() { l.notify.Close() }

func (l *nameScan) run(ctx context.Context, t *reporter) error {
	l.report = t.reportChange
	err := l.list(l.target.Path)
	if err == nil {
		l.kind = wire.WatchCreated
		err = t.reportReady()
	}

	pollTicker := time.NewTicker(existsInterval)
	defer pollTicker.Stop()

	for err == nil {
		select {
		case <-ctx.Done():
			err = ctx.Err()
		case <-pollTicker.C:
			if err = l.target.checkExists(); err == nil {
				err = l.listBlocked()
			}
		case ev, ok := <-l.changes:
			if !ok {
				return errors.New("the operating system stopped the watch")
			}
			err = l.process(ev)
		case failed := <-l.notify.Errors:
			if errors.Is(failed, fs.ErrNotExist) {
				continue // fsnotify could not open an entry, such as a dangling symbolic link
			}
			if errors.Is(failed, fsnotify.ErrEventOverflow) {
				err = overflow{wire.OverflowKernel}
			} else if err = nameScanError(failed, l.target.Path); failed == nil {
				return errors.New("the operating system stopped the watch")
			}
		}
	}

	return err
}

// list reports the entries of a directory that is already watched, and watches its
// subdirectories.
func (l *nameScan) list(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the watch of the parent directory reports the removal
	}
	if err != nil && dir == l.target.Path {
		return nameScanError(err, dir)
	}

	for _, e := range entries {
		if err := l.found(filepath.Join(dir, e.Name()), e.IsDir()); err != nil {
			return err
		}
	}

	return nil
}

// found emits an event for a directory entry. If the entry is a subdirectory, found also watches it.
func (l *nameScan) found(at string, dir bool) error {
	l.remember(at)
	if l.kind != wire.WatchExists || l.target.Initial {
		if err := l.reportEntry(l.kind, at, dir); err != nil {
			return err
		}
	}

	if !dir || !l.target.recursive() || l.dirs[at] {
		return nil
	}

	err := l.notify.Add(at)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return nil
	case errors.Is(err, fs.ErrPermission):
		return l.report(wire.WatchEvent{Event: wire.WatchUnwatched, Path: l.relative(at), Directory: true, Reason: wire.UnwatchedForbidden})
	case err != nil:
		return nameScanError(err, at)
	}

	l.dirs[at] = true
	return l.list(at)
}

func (l *nameScan) relative(at string) wire.Bytes {
	return wire.Bytes(strings.TrimPrefix(strings.TrimPrefix(at, l.target.Path), "/"))
}

func (l *nameScan) reportEntry(event, at string, dir bool) error {
	if filepath.Dir(at) == l.target.Path && !l.target.includes(filepath.Base(at)) {
		return nil
	}
	return l.report(wire.WatchEvent{Event: event, Path: l.relative(at), Directory: dir})
}

func (l *nameScan) process(ev fsnotify.Event) error {
	at := ev.Name
	if at == l.target.Path {
		switch {
		case ev.Has(fsnotify.Remove), ev.Has(fsnotify.Rename):
			return goneError(l.target)
		case ev.Has(fsnotify.Chmod) && l.target.Name == "":
			return l.report(wire.WatchEvent{Event: wire.WatchAttributes, Directory: true})
		}
		return nil
	}

	switch {
	case ev.Has(fsnotify.Create):
		if l.knows(at) && blocks(at) {
			return nil // fsnotify reports such an entry again at each change of its directory
		}
		st, err := os.Lstat(at)
		return l.found(at, err == nil && st.IsDir())
	case ev.Has(fsnotify.Remove), ev.Has(fsnotify.Rename):
		dir := l.dirs[at]
		delete(l.entries[filepath.Dir(at)], filepath.Base(at))
		for d := range l.dirs {
			if d == at || strings.HasPrefix(d, at+"/") {
				l.notify.Remove(d) // Remove fails if the watch has already ended
				delete(l.dirs, d)
				delete(l.entries, d)
				delete(l.blocked, d)
			}
		}
		return l.reportEntry(wire.WatchRemoved, at, dir)
	case ev.Has(fsnotify.Write):
		if l.dirs[at] {
			return nil // the changes inside the directory have their own events
		}
		return l.reportEntry(wire.WatchModified, at, false)
	case ev.Has(fsnotify.Chmod):
		return l.reportEntry(wire.WatchAttributes, at, l.dirs[at])
	}

	return nil
}
