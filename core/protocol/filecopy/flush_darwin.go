package filecopy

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

// syncWithBarrier makes the content of a file reach the disk before any later change does. It avoids os.File.Sync, which
// waits until the drive has emptied its cache (F_FULLFSYNC). A copy does that once, at its end.
func syncWithBarrier(file *os.File) error {
	if _, err := unix.FcntlInt(file.Fd(), unix.F_BARRIERFSYNC, 0); err == nil {
		return nil
	}
	return retryOnEINTR(func() error { return unix.Fsync(int(file.Fd())) }) // not every file system has barriers
}

// emptyDriveCache completes the earlier calls of syncWithBarrier on a directory's drive (F_FULLFSYNC).
func emptyDriveCache(dir *os.File) error { return dir.Sync() }

// startWriteback does nothing, because macOS has no such call.
func startWriteback(*os.File) error { return nil }

// unwrittenBytes returns 0, because macOS does not report how much data is waiting for its disks.
func unwrittenBytes(fileSystemSet) int64 { return 0 }
