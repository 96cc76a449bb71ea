package filecopy

import (
	"errors"
	"os"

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

// flush writes the finished copy to disk. A tree gets one flush for each file system, which is much faster than one for
// each file. A single file is flushed alone, so that it does not wait for the data of other programs.
func (r *Receiver) flush() error {
	if !r.began {
		return nil
	}

	if r.lastDir == 0 {
		if file, _, err := openRegularAt(r.dst.dir, r.dst.name); err == nil {
			defer file.Close()
			return errors.Join(unlessUnsupported(file.Sync()), unlessUnsupported(r.dst.dir.Sync()))
		}
	}

	if err := r.written.add(r.dst.dir); err != nil {
		return err
	}

	for _, dir := range r.written {
		if err := unlessUnsupported(flushFileSystem(dir)); err != nil {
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
