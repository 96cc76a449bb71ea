package filecopy

import (
	"cmp"
	"errors"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// fileSystems has an open directory on each file system that a copy writes to, by device number.
type fileSystems map[uint64]*os.File

// add remembers the file system of a directory. The directory can be closed afterwards.
func (s fileSystems) add(dir *os.File) error {
	st, err := statFile(dir)
	if err != nil || s[uint64(st.Dev)] != nil {
		return err
	}
	own, err := openDirAt(dir, ".")
	if err != nil {
		return err
	}
	s[uint64(st.Dev)] = own
	return nil
}

func (s fileSystems) close() {
	for _, dir := range s {
		dir.Close()
	}
}

// A finished copy is flushed in one of two ways, which are equally safe. Flushing each entry costs a disk flush per entry.
// Flushing the file system costs only one, but also waits for the unwritten data of every other program.
const (
	// maxSmallTree is the largest number of files and directories in a tree that is flushed entry by entry.
	maxSmallTree = 256
	// flushCost is about how many bytes a disk with slow flushes can write in the time that flushing one more entry takes.
	flushCost = 1 << 20
	// flushers stays below the number of threads that the agent reserves for work at a task limit.
	flushers = 6
)

// ownEntries lists the files and directories of a copy. It includes skipped files, which an interrupted copy may have left
// unflushed. It is safe for concurrent use.
type ownEntries struct {
	mu      sync.Mutex
	paths   map[string]bool // relative to Destination.dir
	inTrees int             // how many of them are below the sources that the user named
	// held keeps a group's files open, because a consumer may move them long before the group ends.
	held map[string]*os.File
}

// hold opens a member, if it is a regular file and descriptors are plentiful. The caller holds e.mu.
func (e *ownEntries) hold(dir *os.File, name string) {
	const concurrentCopies = 4
	if len(e.held) >= Lookahead(concurrentCopies) {
		return
	}
	if file, _, err := openRegularAt(dir, name); err == nil {
		e.held[name] = file
	}
}

func (e *ownEntries) close() {
	for _, file := range e.held {
		file.Close()
	}
}

// with passes an entry to use().
func (e *ownEntries) with(root *os.File, at string, use func(*os.File) error) error {
	if file := e.held[at]; file != nil {
		return use(file)
	}
	return withEntry(root, at, use)
}

// add records an entry, and returns its path. Once the copy is too large, it returns "".
func (e *ownEntries) add(parent *inDir, name string) string {
	e.mu.Lock()
	defer e.mu.Unlock()

	if e.inTrees > maxSmallTree {
		return ""
	}

	at := path.Join(parent.ownPath, name)
	if !e.paths[at] && !parent.holdsSources {
		e.inTrees++
	}
	if !e.paths[at] && parent.isGroup() {
		e.hold(parent.fd, name)
	}
	e.paths[at] = true
	return at
}

// areCheaper reports whether to flush the entries rather than their file systems. Files that the user named never wait
// for other programs.
func (e *ownEntries) areCheaper(unwritten func() int64) bool {
	return e.inTrees == 0 || (e.inTrees <= maxSmallTree && unwritten() >= int64(e.inTrees)*flushCost)
}

// errCannotReopen means that an entry is unreadable, or that another program has moved it.
var errCannotReopen = errors.New("cannot reopen a copied file")

// flush flushes the entries below root, several at a time so that they share the disk's flushes.
func (e *ownEntries) flush(root *os.File) error {
	paths := slices.Sorted(maps.Keys(e.paths))
	for _, at := range paths {
		if err := e.with(root, at, startWriting); err != nil {
			return err
		}
	}

	var errs [flushers]error
	var wg sync.WaitGroup
	for n := range flushers {
		wg.Go(func() {
			for i := n; i < len(paths) && errs[n] == nil; i += flushers {
				errs[n] = unlessUnsupported(e.with(root, paths[i], flushInOrder))
			}
		})
	}
	wg.Wait()

	for _, err := range errs {
		if err != nil && err != errCannotReopen { // a failed flush must not be retried, because the kernel reports it only once
			return err
		}
	}
	return cmp.Or(errs[:]...)
}

// withEntry opens a file or directory below dir without following links, and passes it to use(). It ignores a symbolic
// link, which is flushed with its directory.
func withEntry(dir *os.File, at string, use func(*os.File) error) error {
	name, rest, isParent := strings.Cut(at, "/")
	st, err := statAt(dir, name)

	var entry *os.File
	switch {
	case err != nil:
	case isParent, kindOf(st) == unix.S_IFDIR:
		entry, err = openDirAt(dir, name)
	case kindOf(st) == unix.S_IFREG:
		entry, _, err = openRegularAt(dir, name)
	default:
		return nil
	}
	if err != nil {
		return errCannotReopen
	}
	defer entry.Close()

	if isParent {
		return withEntry(entry, rest, use)
	}
	return use(entry)
}

// flush writes the finished copy to disk.
func (r *Receiver) flush() error {
	if !r.began {
		return nil
	}

	if err := r.written.add(r.dst.dir); err != nil {
		return err
	}

	finish := flushFileSystem
	ofOthers := func() int64 { return r.unwritten(r.written) - r.dirtied }
	if r.own.areCheaper(ofOthers) {
		if err := r.own.flush(r.dst.dir); err == nil {
			finish = emptyDriveCache
		} else if err != errCannotReopen {
			return err
		}
	}

	for _, dir := range r.written {
		if err := unlessUnsupported(finish(dir)); err != nil {
			return err
		}
	}

	return nil
}

// unlessUnsupported drops the error of a file system that has no way to flush.
func unlessUnsupported(err error) error {
	if errors.Is(err, unix.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}
