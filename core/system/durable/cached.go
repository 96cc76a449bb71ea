package durable

import (
	"os"
	"sync"
	"syscall"
)

// CachedJSON reads a state file as ReadJSON does, and parses it again only after it has changed. The zero value is ready to
// use, and is safe for concurrent use.
//
// fleet replaces a state file by renaming, which gives it another inode. CachedJSON keeps the file that it has parsed open,
// so that no later version can get the same inode number. The size and the time reveal an edit in place.
type CachedJSON[T any] struct {
	mu       sync.Mutex
	openFile *os.File // closed by the next read of another version, or by the garbage collector
	info     os.FileInfo
	value    T
}

// Read returns the content of the file. Callers share the result, and must not change it.
func (c *CachedJSON[T]) Read(path string) (T, error) { return c.ReadAndPrepare(path, func(*T) {}) }

// ReadAndPrepare is like Read, and calls prepare() once for each version of the file that it parses.
func (c *CachedJSON[T]) ReadAndPrepare(path string, prepare func(*T)) (T, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.openFile != nil {
		now, err := os.Lstat(path)
		if err == nil && isSameVersion(c.info, now) {
			return c.value, nil
		}
		c.openFile.Close()
		c.openFile = nil
	}

	// Open the file first. If it is replaced before ReadJSON reads it, the next call finds a change.
	openFile, openErr := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	var value T
	if openErr != nil {
		err := ReadJSON(path, &value)
		prepare(&value)
		return value, err
	}

	info, err := openFile.Stat()
	if err == nil {
		err = ReadJSON(path, &value)
	}
	if err != nil {
		openFile.Close()
		return value, err
	}

	prepare(&value)
	c.openFile, c.info = openFile, info
	c.value = value
	return value, nil
}

func isSameVersion(a, b os.FileInfo) bool {
	sameContent := os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
	return sameContent && a.Mode() == b.Mode() && ownerOf(a) == ownerOf(b)
}
