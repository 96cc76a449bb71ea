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

func randomTempName() string {
	b := make([]byte, 8)
	rand.Read(b)
	return tempPrefix + hex.EncodeToString(b)
}

// partialFileName returns the name of a destination's partial file.
func partialFileName(name string) string {
	sum := sha256.Sum256([]byte(name))
	return tempPrefix + hex.EncodeToString(sum[:10])
}

// legacyPartialFileName returns the name that older versions of fleet give to a partial file.
func legacyPartialFileName(f largeFileFrame, name string) string {
	return partialFileName(fmt.Sprintf("%d %d %s", f.size, f.mtime, name))
}

// openPartialOrTemp opens the partial file that an earlier attempt left, or creates a temporary file.
func (f *incomingFile) openPartialOrTemp() (err error) {
	const create = unix.O_RDWR | unix.O_CREAT | unix.O_EXCL
	if f.tryResumePartial(partialFileName(f.finalName)) || f.tryResumePartial(legacyPartialFileName(f.largeFileFrame, f.finalName)) {
		return nil
	}

	f.tmpName = partialFileName(f.finalName)
	f.file, err = openAt(f.dir.fd, f.tmpName, create, 0o600)
	if err == nil {
		if err := lockPartial(f.dir.fd, f.tmpName, f.file); !errors.Is(err, filelock.ErrHeld) { // some file systems have no locks
			return f.dupLockFD()
		}
		f.file.Close()
	} else if !errors.Is(err, unix.EEXIST) {
		return err
	}

	f.tmpName = randomTempName()
	f.file, err = openAt(f.dir.fd, f.tmpName, create, 0o600)
	return err
}

// tryResumePartial reports whether it could take over the partial file with this name.
func (f *incomingFile) tryResumePartial(name string) bool {
	file, size := openAndLockPartial(f.dir.fd, name)
	if file == nil {
		return false
	}

	if size > f.size && file.Truncate(f.size) != nil {
		file.Close()
		return false
	}

	f.tmpName = name
	f.file = file
	if f.dupLockFD() != nil {
		return false
	}

	f.resumableBlocks = blockCount(min(size, f.size))
	return true
}

// dupLockFD sets f.lockFD, because commit closes f.file before the rename. After an error, f.file is closed.
func (f *incomingFile) dupLockFD() error {
	fd, err := unix.FcntlInt(f.file.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		f.file.Close()
		return err
	}
	f.lockFD = os.NewFile(uintptr(fd), f.tmpName)
	return nil
}

// openAndLockPartial opens and locks a partial file, and returns its size. It returns nil if the file is missing, if other accounts
// can access it, or if a running copy uses it.
func openAndLockPartial(dir *os.File, name string) (*os.File, int64) {
	st, err := statAt(dir, name)
	if err != nil || fileTypeOf(st) != unix.S_IFREG {
		return nil, 0
	}

	file, err := openAt(dir, name, unix.O_RDWR|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, 0
	}

	if err = lockPartial(dir, name, file); err == nil {
		st, err = statFile(file)
	}
	if err != nil || !isPrivateFile(st) {
		file.Close()
		return nil, 0
	}

	return file, st.Size
}

// isPrivateFile reports whether st is a regular file that has no other name, and that only this account can access.
func isPrivateFile(st *unix.Stat_t) bool {
	isRegular := fileTypeOf(st) == unix.S_IFREG
	isOwnerOnly := int(st.Uid) == os.Geteuid() && permOf(st) == 0o600
	return isRegular && st.Nlink == 1 && isOwnerOnly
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

// removePartialIfUnused removes a destination's partial file, unless a running copy uses it.
func removePartialIfUnused(d *incomingDir, name string) {
	if file, _ := openAndLockPartial(d.fd, partialFileName(name)); file != nil {
		removeAt(d.fd, partialFileName(name))
		file.Close()
	}
}

// closeUnfinished closes an unfinished file. It deletes the temporary file unless a retry could usefully resume from it.
func (f *incomingFile) closeUnfinished() {
	f.file.Close()
	defer f.lockFD.Close() // a nil file only returns an error
	isWorthKeeping := f.writtenBytes >= minPartialSize || f.resumableBlocks*BlockSize >= minPartialSize
	canResume := f.lockFD != nil && !f.droppedOrFailed && isWorthKeeping
	if f.inPlace || canResume {
		return
	}
	removeAt(f.dir.fd, f.tmpName)
}
