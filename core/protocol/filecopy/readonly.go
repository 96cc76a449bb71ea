package filecopy

import (
	"os"

	"golang.org/x/sys/unix"
)

// An earlier copy of a tree such as Go's module cache has left read-only directories. Like rsync, the receiver makes such a
// directory writable while it fills it. A directory whose source is writable was protected on purpose, and stays so.

const ownerWrite = 0o200

// unlockIfReadOnlyCopy makes an existing directory writable if it is read-only like its source, and belongs to this account.
// After a failure, each entry that cannot be written reports its own error.
func (d *incomingDir) unlockIfReadOnlyCopy() {
	if d.mode&ownerWrite != 0 {
		return
	}

	st, err := statFile(d.fd)
	if err != nil || int(st.Uid) != os.Geteuid() {
		return
	}

	if mode := permOf(st); mode&ownerWrite == 0 && d.chmod(mode|ownerWrite) == nil {
		d.lockedMode = &mode
	}
}

// relock undoes unlockIfReadOnlyCopy.
func (d *incomingDir) relock() error {
	if d.lockedMode == nil {
		return nil
	}
	return d.chmod(*d.lockedMode)
}

func (d *incomingDir) chmod(mode uint32) error {
	return retryOnEINTR(func() error { return unix.Fchmod(int(d.fd.Fd()), mode) })
}
