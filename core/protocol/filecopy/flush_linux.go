package filecopy

import (
	"fmt"
	"math"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

func flushFileSystem(dir *os.File) error { return unix.Syncfs(int(dir.Fd())) }

// flushInOrder makes the content of a file reach the disk before any later change does.
func flushInOrder(file *os.File) error { return file.Sync() }

// emptyDriveCache does nothing, because flushInOrder includes that.
func emptyDriveCache(*os.File) error { return nil }

// startWriting allocates a file's blocks early, so that many files share one commit of the journal.
func startWriting(file *os.File) error {
	unix.SyncFileRange(int(file.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE) // the flush reports any error
	return nil
}

// unwrittenBytes returns how much data is waiting for any of the system's disks, or math.MaxInt64 if that is unknown.
func unwrittenBytes() (total int64) {
	info, _ := os.ReadFile("/proc/meminfo") // without it, the fields are missing
	for _, field := range []string{"\nDirty:", "\nWriteback:"} {
		_, value, _ := strings.Cut(string(info), field)
		var kib int64
		if _, err := fmt.Sscan(value, &kib); err != nil {
			return math.MaxInt64
		}
		total += kib << 10
	}
	return total
}
