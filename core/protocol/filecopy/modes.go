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

// modeTooOpenError means that a file system would let more accounts read a copy than can read its source.
type modeTooOpenError struct{ wantMode, gotMode uint32 }

func (e modeTooOpenError) Error() string {
	return fmt.Sprintf("its mode is %04o, but the file system would give it %04o; if others may read it, run chmod go+r on the source", e.wantMode, e.gotMode)
}

func (modeTooOpenError) Unwrap() error { return fs.ErrPermission }

// chmodOrActualMode sets a mode. If the file system refuses, it also returns the mode that the file has instead.
func chmodOrActualMode(fd int, mode uint32) (fixed *uint32, err error) {
	err = retryOnEINTR(func() error { return unix.Fchmod(fd, mode) })
	var st unix.Stat_t
	if !durable.IsUnsupportedByFS(err) || unix.Fstat(fd, &st) != nil {
		return nil, err
	}
	return new(permOf(&st)), err
}

// creationMask returns the permissions that new entries of dir do not get.
func (r *Receiver) creationMask(dir *os.File) uint32 {
	if r.opts.Umask == nil {
		return 0
	}
	return uint32(durable.CreationMask(dir, *r.opts.Umask))
}

// setNewEntryMode gives a file or directory that replaces nothing its source's mode, without the bits in mask. Like scp, it accepts a
// file system that ignores the mask.
func setNewEntryMode(fd int, mode, mask uint32) error {
	fixed, err := chmodOrActualMode(fd, mode&^mask)
	if fixed == nil {
		return err
	}
	if durable.AddsReaders(mode, *fixed) {
		return modeTooOpenError{wantMode: mode, gotMode: *fixed}
	}
	return nil
}

// setReplacementMode gives a file the mode of the file that it replaces.
func setReplacementMode(fd int, mode uint32) error {
	fixed, err := chmodOrActualMode(fd, mode)
	if fixed != nil && *fixed == mode {
		return nil
	}
	return err
}

// setMtimeIfSupported sets the time of an entry that this copy created, unless the file system refuses that.
func setMtimeIfSupported(dir *os.File, name string, mtime int64) error {
	if err := setMtimeAt(dir, name, mtime); !durable.IsUnsupportedByFS(err) {
		return err
	}
	return nil
}

// setDirModeKeepSetgid sets the mode of a new directory. It keeps the setgid bit, which the directory inherits from its parent.
func setDirModeKeepSetgid(fd *os.File, mode, mask uint32) error {
	st, err := statFile(fd)
	if err != nil || permOf(st)&^unix.S_ISGID == mode&^mask { // even a chmod that changes nothing can drop the bit: see durable.MkdirKeepingSetgid
		return err
	}
	return setNewEntryMode(int(fd.Fd()), mode|permOf(st)&unix.S_ISGID, mask)
}
