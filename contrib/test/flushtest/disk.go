package flushtest

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
)

// Disk records what has been flushed. It is safe for concurrent use.
type Disk struct {
	t testing.TB

	mu      sync.Mutex
	root    string
	flushed map[fileID]state
	pinned  map[fileID]bool
	flushes int
	hooks   []func()                        // called before each flush takes effect, with mu held
	answer  func(path string) syscall.Errno // see Answer
}

type fileID struct{ device, inode uint64 }

// state is the content of a file or a directory. The zero value is empty.
type state struct {
	digest  [sha256.Size]byte
	entries map[string]fileID
}

// Watch selects the directory that the other methods check, and counts its present content as flushed. It returns root.
func (d *Disk) Watch(root string) string {
	d.mu.Lock()
	d.root = filepath.Clean(root)
	d.mu.Unlock()

	d.flushAll()
	return root
}

// Answer makes each later flush return answer(), which is 0 for success, instead of recording it. `path` names the flushed
// descriptor. The function runs outside any synctest bubble.
func (d *Disk) Answer(answer func(path string) syscall.Errno) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.answer = answer
}

// Check returns an error if a power cut now would change anything at or below the paths. For a path that does not
// exist, it checks that the file would not return.
func (d *Disk) Check(paths ...string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.check(paths)
}

// Require fails the test unless the paths exist, and Check accepts them.
func (d *Disk) Require(paths ...string) {
	d.t.Helper()
	if err := errors.Join(checkExist(paths), d.Check(paths...)); err != nil {
		d.t.Error(err)
	}
}

// RequireBefore fails the test unless the file "marker" appears later, and the paths exist and are flushed by then.
func (d *Disk) RequireBefore(marker string, paths ...string) {
	d.t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()

	appeared := false
	result := fs.ErrNotExist
	hook := func() {
		if _, err := os.Lstat(marker); err == nil && !appeared {
			appeared = true
			result = errors.Join(checkExist(paths), d.check(paths))
		}
	}
	d.hooks = append(d.hooks, hook)

	d.t.Cleanup(func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		hook()
		if result != nil {
			d.t.Errorf("when %s appears: %v", marker, result)
		}
	})
}

// Count returns the number of flushes, of any file, that happen while run() runs.
func (d *Disk) Count(run func()) int {
	d.mu.Lock()
	before := d.flushes
	d.mu.Unlock()

	run()

	d.mu.Lock()
	defer d.mu.Unlock()
	return d.flushes - before
}

func checkExist(paths []string) error {
	for _, path := range paths {
		if _, err := os.Lstat(path); err != nil {
			return err
		}
	}
	return nil
}

func (d *Disk) check(paths []string) error {
	for _, path := range paths {
		if below, err := filepath.Rel(d.root, path); err != nil || !filepath.IsLocal(below) {
			return fmt.Errorf("%s is not in the watched directory %q", path, d.root)
		}

		for name := filepath.Clean(path); name != d.root; name = filepath.Dir(name) {
			if err := d.checkName(name); err != nil {
				return err
			}
		}

		if err := d.checkContent(path); err != nil {
			return err
		}
	}

	return nil
}

func (d *Disk) checkName(path string) error {
	parent := d.flushed[identify(os.Lstat(filepath.Dir(path)))]
	if parent.entries[filepath.Base(path)] != identify(os.Lstat(path)) {
		return fmt.Errorf("the directory entry of %s was not flushed", path)
	}
	return nil
}

func (d *Disk) checkContent(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return nil // checkName covers removals
	}

	now, flushed := read(path, info), d.flushed[identify(info, nil)]
	if now.digest != flushed.digest {
		return fmt.Errorf("the content of %s was not flushed", path)
	}

	for name := range flushed.entries {
		if err := d.checkName(filepath.Join(path, name)); err != nil {
			return err
		}
	}
	for name := range now.entries {
		if err := d.check([]string{filepath.Join(path, name)}); err != nil {
			return err
		}
	}
	return nil
}

// flush records an fsync of the file that the path leads to.
func (d *Disk) flush(path string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.flushes++
	d.runHooks()
	d.record(path)
}

// flushAll records a sync.
func (d *Disk) flushAll() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.flushes++
	d.runHooks()
	filepath.WalkDir(d.root, func(path string, _ fs.DirEntry, _ error) error {
		d.record(path)
		return nil
	})
}

func (d *Disk) runHooks() {
	for _, hook := range d.hooks {
		hook()
	}
}

func (d *Disk) record(path string) {
	info, err := os.Stat(path)
	if err != nil {
		return
	}

	now := read(path, info)
	self := identify(info, nil)
	d.flushed[self] = now

	if !d.pinned[self] {
		d.pinned[self] = pin(path, 0)
	}
	for name, id := range now.entries {
		if !d.pinned[id] {
			d.pinned[id] = pin(filepath.Join(path, name), syscall.O_NOFOLLOW)
		}
	}
}

func read(path string, info fs.FileInfo) (s state) {
	switch {
	case info.IsDir():
		entries, _ := os.ReadDir(path)
		s.entries = map[string]fileID{}
		for _, entry := range entries {
			s.entries[entry.Name()] = identify(entry.Info())
		}
	case info.Mode().IsRegular() && info.Size() > 0:
		content, _ := os.ReadFile(path)
		s.digest = sha256.Sum256(content)
	}

	return s
}

// identify takes the results of os.Lstat. It returns the zero value for a missing file.
func identify(info fs.FileInfo, err error) fileID {
	if err != nil {
		return fileID{}
	}
	st := info.Sys().(*syscall.Stat_t)
	return fileID{uint64(st.Dev), st.Ino}
}
