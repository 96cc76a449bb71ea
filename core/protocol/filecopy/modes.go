package filecopy

import (
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/system/durable"
)

// An SMB share or a FAT stick gives all files one owner and mode, and refuses to change their modes and times. A copy accepts
// that for the entries that it creates, unless it would expose a private file. A replaced file keeps its mode, or is not replaced.

// exposedError means that a file system would let more accounts read a copy than can read its source.
type exposedError struct{ want, got uint32 }

func (e exposedError) Error() string {
	return fmt.Sprintf("its mode is %04o, but the file system would give it %04o; if others may read it, run chmod go+r on the source", e.want, e.got)
}

func (exposedError) Unwrap() error { return fs.ErrPermission }

// chmod sets a mode. If the file system refuses, chmod also returns the mode that the file has instead.
func chmod(fd int, mode uint32) (fixed *uint32, err error) {
	err = retryOnEINTR(func() error { return unix.Fchmod(fd, mode) })
	var st unix.Stat_t
	if !durable.IsUnsupportedByFS(err) || unix.Fstat(fd, &st) != nil {
		return nil, err
	}
	return new(permOf(&st)), err
}

// setNewMode sets the mode of a file or directory that replaces nothing.
func setNewMode(fd int, mode uint32) error {
	fixed, err := chmod(fd, mode)
	if fixed == nil {
		return err
	}
	if durable.AddsReaders(mode, *fixed) {
		return exposedError{want: mode, got: *fixed}
	}
	return nil
}

// copyMode gives a file the mode of the file that it replaces.
func copyMode(fd int, mode uint32) error {
	fixed, err := chmod(fd, mode)
	if fixed != nil && *fixed == mode {
		return nil
	}
	return err
}

// setNewTime sets the time of an entry that this copy created, unless the file system refuses that.
func setNewTime(dir *os.File, name string, mtime int64) error {
	if err := setTimeAt(dir, name, mtime); !durable.IsUnsupportedByFS(err) {
		return err
	}
	return nil
}

// setDirMode sets the mode of a new directory. It keeps the setgid bit, which the directory inherits from its parent.
func setDirMode(fd *os.File, mode uint32) error {
	st, err := statFile(fd)
	if err != nil || permOf(st)&^unix.S_ISGID == mode { // even a chmod that changes nothing can drop the bit: see durable.MkdirKeepingSetgid
		return err
	}
	return setNewMode(int(fd.Fd()), mode|permOf(st)&unix.S_ISGID)
}
