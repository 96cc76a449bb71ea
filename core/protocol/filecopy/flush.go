package filecopy

import (
	"cmp"
	"context"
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
	// flushWorkers stays below the number of threads that the agent reserves for work at a task limit.
	flushWorkers = 6
)

// entryTracker lists the files and directories of a copy. It includes skipped files, which an interrupted copy may have left
// unflushed. It is safe for concurrent use.
type entryTracker struct {
	mu        sync.Mutex
	current   entryBatch
	finished  entryBatch // of the items that await a checkpoint
	heldCount int        // number of held files, including those of a batch that is being flushed
}

// entryBatch is a set of entries that are flushed together.
type entryBatch struct {
	paths       map[string]bool // relative to Destination.dir
	treeEntries int             // how many of them are below the sources that the user named
	// heldFiles keeps a group's files open, because a consumer may move them before they are flushed.
	heldFiles map[string]*os.File
}

func newEntryBatch() entryBatch {
	return entryBatch{paths: map[string]bool{".": true}, heldFiles: map[string]*os.File{}}
}

// finishItem moves the current entries to the finished ones.
func (e *entryTracker) finishItem() {
	e.mu.Lock()
	defer e.mu.Unlock()

	e.finished.treeEntries += e.current.treeEntries
	if e.finished.treeEntries <= maxSmallTree {
		maps.Copy(e.finished.paths, e.current.paths)
	}
	maps.Copy(e.finished.heldFiles, e.current.heldFiles)
	e.current = newEntryBatch()
}

// takeFinished removes and returns the finished entries. The caller must release them.
func (e *entryTracker) takeFinished() entryBatch {
	e.mu.Lock()
	defer e.mu.Unlock()

	batch := e.finished
	e.finished = newEntryBatch()
	return batch
}

// holdOpen opens an item, if it is a regular file and descriptors are plentiful. The caller holds e.mu.
func (e *entryTracker) holdOpen(dir *os.File, name string) {
	const concurrentCopies = 4
	if e.heldCount >= Lookahead(concurrentCopies) || e.finished.heldFiles[name] != nil {
		return
	}
	if file, _, err := openRegularAt(dir, name); err == nil {
		e.current.heldFiles[name] = file
		e.heldCount++
	}
}

// release closes a batch's held files.
func (e *entryTracker) release(batch entryBatch) {
	for _, file := range batch.heldFiles {
		file.Close()
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	e.heldCount -= len(batch.heldFiles)
}

func (e *entryTracker) close() {
	e.release(e.current)
	e.release(e.finished)
}

// withFile passes an entry to use().
func (e *entryBatch) withFile(root *os.File, at string, use func(*os.File) error) error {
	if file := e.heldFiles[at]; file != nil {
		return use(file)
	}
	return withEntry(root, at, use)
}

// add records an entry, and returns its path. Once the source is too large, it returns "".
func (e *entryTracker) add(parent *inDir, name string) string {
	e.mu.Lock()
	defer e.mu.Unlock()

	if e.current.treeEntries > maxSmallTree {
		return ""
	}

	at := path.Join(parent.trackedPath, name)
	if !e.current.paths[at] && !parent.holdsSources {
		e.current.treeEntries++
	}
	if !e.current.paths[at] && parent.isGroup() {
		e.holdOpen(parent.fd, name)
	}
	e.current.paths[at] = true
	return at
}

// isCheaperByEntry reports whether to flush the entries rather than their file systems. Files that the user named never wait
// for other programs.
func (e *entryBatch) isCheaperByEntry(unwritten func() int64) bool {
	return e.treeEntries == 0 || (e.treeEntries <= maxSmallTree && unwritten() >= int64(e.treeEntries)*flushCost)
}

// errCannotReopen means that an entry is unreadable, or that another program has moved it.
var errCannotReopen = errors.New("cannot reopen a copied file")

// flush flushes the entries below root, several at a time so that they share the disk's flushes. It leaves threads for the
// writers until writersIdle is closed.
func (e *entryBatch) flush(root *os.File, writersIdle <-chan struct{}) error {
	paths := make(chan string, len(e.paths))
	for _, at := range slices.Sorted(maps.Keys(e.paths)) {
		if err := e.withFile(root, at, startWriteback); err != nil {
			return err
		}
		paths <- at
	}
	close(paths)

	ending, end := context.WithCancel(context.Background())
	defer end()

	var errs [flushWorkers]error
	var wg sync.WaitGroup
	for n := range flushWorkers {
		wg.Go(func() {
			defer end()
			if n < smallWriters {
				select {
				case <-writersIdle:
				case <-ending.Done():
					return
				}
			}

			for at := range paths {
				if errs[n] = ignoreUnsupported(e.withFile(root, at, flushInOrder)); errs[n] != nil {
					return
				}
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
	r.checkpointer.wait()
	if !r.gotTopEntry {
		return nil
	}

	if err := r.fileSystems.add(r.dst.dir); err != nil {
		return err
	}

	return r.checkpointer.flushRest(r.fileSystems)
}

// flushBatch writes entries to disk. The copy has written `dirtied` bytes to them.
func (c *checkpointer) flushBatch(batch entryBatch, written fileSystems, dirtied int64) error {
	finish := flushFileSystem
	ofOthers := func() int64 { return c.unwrittenBytes(written) - dirtied }
	if batch.isCheaperByEntry(ofOthers) {
		if err := batch.flush(c.dst.dir, c.writersIdle); err == nil {
			finish = emptyDriveCache
		} else if err != errCannotReopen {
			return err
		}
	}

	for _, dir := range written {
		if err := ignoreUnsupported(finish(dir)); err != nil {
			return err
		}
	}

	return nil
}

// ignoreUnsupported drops the error of a file system that has no way to flush.
func ignoreUnsupported(err error) error {
	if errors.Is(err, unix.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}
