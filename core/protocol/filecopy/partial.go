package filecopy

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/system/filelock"
)

// A destination file has at most one partial file, whatever the source's size and time. Only the copy that holds its lock
// may write, rename or remove it. A concurrent copy to the same name uses a random name, which it never leaves behind.

// tempPrefix is the prefix of temporary file names.
const tempPrefix = ".fleet-tmp-"

func randomName() string {
	b := make([]byte, 8)
	rand.Read(b)
	return tempPrefix + hex.EncodeToString(b)
}

// partName returns the name of a destination's partial file.
func partName(name string) string {
	sum := sha256.Sum256([]byte(name))
	return tempPrefix + hex.EncodeToString(sum[:10])
}

// legacyPartName returns the name that older versions of fleet give to a partial file.
func legacyPartName(f largeFrame, name string) string {
	return partName(fmt.Sprintf("%d %d %s", f.size, f.mtime, name))
}

// open opens the partial file that an earlier attempt left, or creates a temporary file.
func (f *inFile) open() (err error) {
	const create = unix.O_RDWR | unix.O_CREAT | unix.O_EXCL
	if f.resumePartial(partName(f.finalName)) || f.resumePartial(legacyPartName(f.largeFrame, f.finalName)) {
		return nil
	}

	f.tmpName = partName(f.finalName)
	f.file, err = openAt(f.dir.fd, f.tmpName, create, 0o600)
	if err == nil {
		if err := lockPartial(f.dir.fd, f.tmpName, f.file); !errors.Is(err, filelock.ErrHeld) { // some file systems have no locks
			return f.keepLock()
		}
		f.file.Close()
	} else if !errors.Is(err, unix.EEXIST) {
		return err
	}

	f.tmpName = randomName()
	f.file, err = openAt(f.dir.fd, f.tmpName, create, 0o600)
	return err
}

// resumePartial reports whether it could take over the partial file with this name.
func (f *inFile) resumePartial(name string) bool {
	file, size := openPartial(f.dir.fd, name)
	if file == nil {
		return false
	}

	if size > f.size && file.Truncate(f.size) != nil {
		file.Close()
		return false
	}

	f.tmpName = name
	f.file = file
	if f.keepLock() != nil {
		return false
	}

	f.existingBlocks = blockCount(min(size, f.size))
	return true
}

// keepLock sets f.lock, because commit closes f.file before the rename. After an error, f.file is closed.
func (f *inFile) keepLock() error {
	fd, err := unix.FcntlInt(f.file.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		f.file.Close()
		return err
	}
	f.lock = os.NewFile(uintptr(fd), f.tmpName)
	return nil
}

// openPartial opens and locks a partial file, and returns its size. It returns nil if the file is missing, if other accounts
// can access it, or if a running copy uses it.
func openPartial(dir *os.File, name string) (*os.File, int64) {
	st, err := statAt(dir, name)
	if err != nil || kindOf(st) != unix.S_IFREG {
		return nil, 0
	}

	file, err := openAt(dir, name, unix.O_RDWR|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, 0
	}

	if err = lockPartial(dir, name, file); err == nil {
		st, err = statFile(file)
	}
	if err != nil || kindOf(st) != unix.S_IFREG || st.Nlink != 1 || int(st.Uid) != os.Geteuid() || permOf(st) != 0o600 {
		file.Close()
		return nil, 0
	}

	return file, st.Size
}

// lockPartial returns filelock.ErrHeld if another copy holds the lock, or has renamed or removed the file since it was opened.
func lockPartial(dir *os.File, name string, file *os.File) error {
	if err := filelock.TryLock(file); err != nil {
		return err
	}
	opened, err := statFile(file)
	if err != nil {
		return err
	}
	if named, err := statAt(dir, name); err != nil || named.Ino != opened.Ino {
		return filelock.ErrHeld
	}
	return nil
}

// removePartial removes a destination's partial file, unless a running copy uses it.
func removePartial(d *inDir, name string) {
	if file, _ := openPartial(d.fd, partName(name)); file != nil {
		removeAt(d.fd, partName(name))
		file.Close()
	}
}

// abandon closes an unfinished file. It deletes the temporary file unless a retry could usefully resume from it.
func (f *inFile) abandon() {
	f.file.Close()
	defer f.lock.Close() // a nil file only returns an error
	isWorthKeeping := f.writtenBytes >= minPartialSize || f.existingBlocks*BlockSize >= minPartialSize
	if f.inPlace || (f.lock != nil && !f.dropped && isWorthKeeping) {
		return
	}
	removeAt(f.dir.fd, f.tmpName)
}
