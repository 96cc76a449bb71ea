package filecopy

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// The functions in this file act on one name in an open directory. They never follow a
// symbolic link, and the name is never a path (see checkEntryName).

func retryOnEINTR(do func() error) error {
	for {
		if err := do(); err != unix.EINTR {
			return err
		}
	}
}

func openRawFDAt(dir *os.File, name string, flags int, perm uint32) (fd int, err error) {
	err = retryOnEINTR(func() (err error) {
		fd, err = unix.Openat(int(dir.Fd()), name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC|unix.O_NOCTTY, perm)
		return err
	})
	return fd, err
}

func openAt(dir *os.File, name string, flags int, perm uint32) (*os.File, error) {
	fd, err := openRawFDAt(dir, name, flags, perm)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

func openDirAt(dir *os.File, name string) (*os.File, error) {
	return openAt(dir, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NONBLOCK, 0)
}

// openRegularAt opens a regular file for reading.
func openRegularAt(dir *os.File, name string) (*os.File, *unix.Stat_t, error) {
	file, err := openAt(dir, name, unix.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, nil, err
	}

	st, err := statFile(file)
	if err == nil && st.Mode&unix.S_IFMT != unix.S_IFREG {
		err = errNotRegular
	}
	if err != nil {
		file.Close()
		return nil, nil, err
	}

	return file, st, nil
}

// readSmallAt opens a file for readSmallConsistent. System calls are most of the cost of copying many small files, so these
// functions make as few as possible. Using os.File would add three system calls.
func readSmallAt(dir *os.File, name string, was *unix.Stat_t, buf []byte) (content []byte, st *unix.Stat_t, err error) {
	fd, err := openRawFDAt(dir, name, unix.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, nil, err
	}
	defer unix.Close(fd)
	return readSmallConsistent(fd, was, buf)
}

// readSmallConsistent reads a whole regular file. `was` is the file's earlier stat result. The buffer must be one byte larger than
// MaxSmall, so that growth is noticed. The error is errNotSmall if the file has outgrown it.
func readSmallConsistent(fd int, was *unix.Stat_t, buf []byte) (content []byte, st *unix.Stat_t, err error) {
	for attempt := range 2 { // retry once, in case the file has changed since the sender found it
		n, err := preadUpTo(fd, buf, was.Size)
		var now unix.Stat_t
		if err := retryOnEINTR(func() error { return unix.Fstat(fd, &now) }); err != nil {
			return nil, nil, err
		}
		if fileTypeOf(&now) != unix.S_IFREG {
			return nil, nil, errNotRegular
		}
		if err != nil {
			return nil, nil, err
		}

		if now.Size > MaxSmall {
			return nil, nil, errNotSmall
		}

		// Compare the metadata before and after the read to detect a concurrent write.
		if versionOf(&now) == versionOf(was) && int64(n) == now.Size {
			return buf[:n], &now, nil
		}

		grew := now.Ino == was.Ino && now.Size > was.Size && was.Size <= int64(n)
		if attempt > 0 && grew && stillBeginsWith(fd, buf[:was.Size]) {
			return buf[:was.Size], was, nil
		}
		was = &now
	}

	return nil, nil, errChanged
}

// preadUpTo reads a file of the given size. It never blocks, even if fd is a FIFO, because it uses pread(2), which
// fails on a FIFO.
func preadUpTo(fd int, buf []byte, size int64) (n int, err error) {
	for n < len(buf) {
		var more int
		err := retryOnEINTR(func() (err error) { more, err = unix.Pread(fd, buf[n:], int64(n)); return err })
		if err != nil {
			return n, err
		}
		if n += more; more == 0 || int64(n) == size {
			break
		}
	}
	return n, nil
}

func writeAll(fd int, content []byte) error {
	for len(content) > 0 {
		var n int
		if err := retryOnEINTR(func() (err error) { n, err = unix.Write(fd, content); return err }); err != nil {
			return err
		}
		content = content[n:]
	}
	return nil
}

var errChanged = errors.New("changed while it was read")

var errNotSmall = errors.New("is too large for one frame")

var errNotRegular = errors.New("is no longer a regular file")

func statAt(dir *os.File, name string) (*unix.Stat_t, error) {
	var st unix.Stat_t
	err := retryOnEINTR(func() error { return unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW) })
	return &st, err
}

func statFile(f *os.File) (*unix.Stat_t, error) {
	var st unix.Stat_t
	err := retryOnEINTR(func() error { return unix.Fstat(int(f.Fd()), &st) })
	return &st, err
}

func mkdirAt(dir *os.File, name string, perm uint32) error {
	return retryOnEINTR(func() error { return unix.Mkdirat(int(dir.Fd()), name, perm) })
}

func symlinkAt(dir *os.File, name, target string) error {
	return retryOnEINTR(func() error { return unix.Symlinkat(target, int(dir.Fd()), name) })
}

func readlinkAt(dir *os.File, name string) (string, error) {
	b := make([]byte, maxLinkTarget+1)
	var n int
	err := retryOnEINTR(func() (err error) { n, err = unix.Readlinkat(int(dir.Fd()), name, b); return err })
	if err == nil && n > maxLinkTarget {
		err = unix.ENAMETOOLONG
	}
	return string(b[:max(n, 0)]), err
}

func renameAt(dir *os.File, from, to string) error {
	return retryOnEINTR(func() error { return unix.Renameat(int(dir.Fd()), from, int(dir.Fd()), to) })
}

func removeAt(dir *os.File, name string) error {
	return retryOnEINTR(func() error { return unix.Unlinkat(int(dir.Fd()), name, 0) })
}

// setMtimeAt sets the modification time in Unix nanoseconds. It does not follow a
// symbolic link.
func setMtimeAt(dir *os.File, name string, mtime int64) error {
	ts := []unix.Timespec{unix.NsecToTimespec(time.Now().UnixNano()), unix.NsecToTimespec(mtime)}
	return retryOnEINTR(func() error { return unix.UtimesNanoAt(int(dir.Fd()), name, ts, unix.AT_SYMLINK_NOFOLLOW) })
}

func fileTypeOf(st *unix.Stat_t) uint32 { return uint32(st.Mode) & unix.S_IFMT }

func permOf(st *unix.Stat_t) uint32 { return uint32(st.Mode) & 0o7777 }

// fileTypeName returns the name of a file type for messages.
func fileTypeName(kind uint32) string {
	switch kind {
	case unix.S_IFREG:
		return "file"
	case unix.S_IFDIR:
		return "directory"
	case unix.S_IFLNK:
		return "symbolic link"
	case unix.S_IFIFO:
		return "FIFO"
	case unix.S_IFSOCK:
		return "socket"
	}

	return "device"
}

// fileVersion identifies a file and its state. Any change to the content or the attributes changes
// the version, because it contains ctime, which only the kernel can set.
type fileVersion struct {
	dev, ino     uint64
	size         int64
	mtime, ctime int64
}

func versionOf(st *unix.Stat_t) fileVersion {
	return fileVersion{uint64(st.Dev), uint64(st.Ino), st.Size, mtimeOf(st), ctimeOf(st)}
}

// identityOf returns the part of a file's version that never changes.
func identityOf(st *unix.Stat_t) fileVersion { return fileVersion{dev: uint64(st.Dev), ino: st.Ino} }
