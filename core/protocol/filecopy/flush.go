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

// fileSystemSet has an open directory on each file system that a copy writes to, by device number.
type fileSystemSet map[uint64]*os.File

// add remembers the file system of a directory. The directory can be closed afterwards.
func (s fileSystemSet) add(dir *os.File) error {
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

func (s fileSystemSet) close() {
	for _, dir := range s {
		dir.Close()
	}
}

// A finished copy is flushed in one of two ways, which are equally safe. Flushing each entry costs a disk flush per entry.
// Flushing the file system costs only one, but also waits for the unwritten data of every other program.
const (
	// maxSmallTree is the largest number of files and directories in a tree that is flushed entry by entry.
	maxSmallTree = 256
	// flushCostBytes is about how many bytes a disk with slow flushes can write in the time that flushing one more entry takes.
	flushCostBytes = 1 << 20
	// flushWorkers stays below the number of threads that the agent reserves for work at a task limit.
	flushWorkers = 6
)

// flushTracker lists the files and directories of a copy. It includes skipped files, which an interrupted copy may have left
// unflushed. It is safe for concurrent use.
type flushTracker struct {
	mu                 sync.Mutex
	currentItem        flushSet
	awaitingCheckpoint flushSet // of the items that await a checkpoint
	heldFileCount      int      // number of held files, including those of a batch that is being flushed
}

// flushSet is a set of entries that are flushed together.
type flushSet struct {
	paths            map[string]bool // relative to Destination.parentDir
	nonTopLevelCount int             // how many of them are below the sources that the user named
	// heldFiles keeps a group's files open, because a consumer may move them before they are flushed.
	heldFiles map[string]*os.File
}

func newFlushSet() flushSet {
	return flushSet{paths: map[string]bool{".": true}, heldFiles: map[string]*os.File{}}
}

// finishItem moves the current entries to the finished ones.
func (t *flushTracker) finishItem() {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.awaitingCheckpoint.nonTopLevelCount += t.currentItem.nonTopLevelCount
	if t.awaitingCheckpoint.nonTopLevelCount <= maxSmallTree {
		maps.Copy(t.awaitingCheckpoint.paths, t.currentItem.paths)
	}
	maps.Copy(t.awaitingCheckpoint.heldFiles, t.currentItem.heldFiles)
	t.currentItem = newFlushSet()
}

// takeFinished removes and returns the finished entries. The caller must release them.
func (t *flushTracker) takeFinished() flushSet {
	t.mu.Lock()
	defer t.mu.Unlock()

	batch := t.awaitingCheckpoint
	t.awaitingCheckpoint = newFlushSet()
	return batch
}

// holdOpen opens an item, if it is a regular file and descriptors are plentiful. The caller holds t.mu.
func (t *flushTracker) holdOpen(dir *os.File, name string) {
	const concurrentCopies = 4
	if t.heldFileCount >= LookaheadLimit(concurrentCopies) || t.awaitingCheckpoint.heldFiles[name] != nil {
		return
	}
	if file, _, err := openRegularAt(dir, name); err == nil {
		t.currentItem.heldFiles[name] = file
		t.heldFileCount++
	}
}

// closeHeldFiles closes a batch's held files.
func (t *flushTracker) closeHeldFiles(batch flushSet) {
	for _, file := range batch.heldFiles {
		file.Close()
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.heldFileCount -= len(batch.heldFiles)
}

func (t *flushTracker) close() {
	t.closeHeldFiles(t.currentItem)
	t.closeHeldFiles(t.awaitingCheckpoint)
}

// withFile passes an entry to use().
func (s *flushSet) withFile(root *os.File, at string, use func(*os.File) error) error {
	if file := s.heldFiles[at]; file != nil {
		return use(file)
	}
	return withOpenEntry(root, at, use)
}

// add records an entry, and returns its path. Once the source is too large, it returns "".
func (t *flushTracker) add(parent *incomingDir, name string) string {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.currentItem.nonTopLevelCount > maxSmallTree {
		return ""
	}

	at := path.Join(parent.flushPath, name)
	if !t.currentItem.paths[at] && !parent.holdsTopLevelItems {
		t.currentItem.nonTopLevelCount++
	}
	if !t.currentItem.paths[at] && parent.isGroupRoot() {
		t.holdOpen(parent.fd, name)
	}
	t.currentItem.paths[at] = true
	return at
}

// shouldFlushPerEntry reports whether to flush the entries rather than their file systems. Files that the user named never wait
// for other programs.
func (s *flushSet) shouldFlushPerEntry(unwritten func() int64) bool {
	if s.nonTopLevelCount == 0 {
		return true
	}
	return s.nonTopLevelCount <= maxSmallTree && unwritten() >= int64(s.nonTopLevelCount)*flushCostBytes
}

// errCannotReopen means that an entry is unreadable, or that another program has moved it.
var errCannotReopen = errors.New("cannot reopen a copied file")

// flush flushes the entries below root, several at a time so that they share the disk's flushes. It leaves threads for the
// writers until writersIdle is closed.
func (s *flushSet) flush(root *os.File, writersIdle <-chan struct{}) error {
	paths := make(chan string, len(s.paths))
	for _, at := range slices.Sorted(maps.Keys(s.paths)) {
		if err := s.withFile(root, at, startWriteback); err != nil {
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
				if errs[n] = ignoreUnsupported(s.withFile(root, at, syncWithBarrier)); errs[n] != nil {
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

// withOpenEntry opens a file or directory below dir without following links, and passes it to use(). It ignores a symbolic
// link, which is flushed with its directory.
func withOpenEntry(dir *os.File, at string, use func(*os.File) error) error {
	name, rest, isParent := strings.Cut(at, "/")
	st, err := statAt(dir, name)

	var entry *os.File
	switch {
	case err != nil:
	case isParent, fileTypeOf(st) == unix.S_IFDIR:
		entry, err = openDirAt(dir, name)
	case fileTypeOf(st) == unix.S_IFREG:
		entry, _, err = openRegularAt(dir, name)
	default:
		return nil
	}
	if err != nil {
		return errCannotReopen
	}
	defer entry.Close()

	if isParent {
		return withOpenEntry(entry, rest, use)
	}
	return use(entry)
}

// flushToDisk writes the finished copy to disk.
func (r *Receiver) flushToDisk() error {
	r.checkpointer.markIdleAndWait()
	if !r.gotTopEntry {
		return nil
	}

	if err := r.fileSystemsToFlush.add(r.dst.parentDir); err != nil {
		return err
	}

	return r.checkpointer.flushUncheckpointed(r.fileSystemsToFlush)
}

// flushBatch writes entries to disk. The copy has written `dirtied` bytes to them.
func (c *checkpointer) flushBatch(batch flushSet, written fileSystemSet, dirtied int64) error {
	finish := flushFileSystem
	ofOthers := func() int64 { return c.unwrittenBytes(written) - dirtied }
	if batch.shouldFlushPerEntry(ofOthers) {
		if err := batch.flush(c.dst.parentDir, c.writersIdle); err == nil {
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
