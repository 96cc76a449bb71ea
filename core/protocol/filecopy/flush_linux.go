package filecopy

import (
	"fmt"
	"os"
	"path"

	"golang.org/x/sys/unix"
)

func flushFileSystem(dir *os.File) error { return unix.Syncfs(int(dir.Fd())) }

// syncWithBarrier makes the content of a file reach the disk before any later change does.
func syncWithBarrier(file *os.File) error { return file.Sync() }

// emptyDriveCache does nothing, because syncWithBarrier includes that.
func emptyDriveCache(*os.File) error { return nil }

// startWriteback allocates a file's blocks early, so that many files share one commit of the journal.
func startWriteback(file *os.File) error {
	unix.SyncFileRange(int(file.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE) // the flush reports any error
	return nil
}

// unwrittenBytes returns how much data is known to be waiting for the file systems. Only ext4 reports that, and it omits
// overwritten blocks. The system-wide figure would let a busy disk slow down a copy to an idle one.
func unwrittenBytes(written fileSystemSet) (total int64) {
	for device, dir := range written {
		blocks, ok := ext4DelayedBlocks("/sys", device)
		st, err := statFile(dir)
		if ok && err == nil {
			total += blocks * int64(st.Blksize)
		}
	}
	return total
}

// ext4DelayedBlocks returns how many new blocks are waiting for an ext4 file system.
func ext4DelayedBlocks(sysfs string, device uint64) (blocks int64, ok bool) {
	target, err := os.Readlink(fmt.Sprintf("%s/dev/block/%d:%d", sysfs, unix.Major(device), unix.Minor(device)))
	if err != nil {
		return 0, false
	}

	text, err := os.ReadFile(path.Join(sysfs, "fs/ext4", path.Base(target), "delayed_allocation_blocks"))
	if err == nil {
		_, err = fmt.Sscan(string(text), &blocks)
	}
	return blocks, err == nil
}
