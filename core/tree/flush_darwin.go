package tree

import (
	"os"

	"golang.org/x/sys/unix"
)

// flushFileSystem flushes all file systems, because macOS has no syncfs. The second call empties the cache of the
// drive (F_FULLFSYNC).
func flushFileSystem(dir *os.File) error {
	if err := unix.Sync(); err != nil {
		return err
	}
	return dir.Sync()
}
