package filecopy

import (
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
)

// A rename cannot replace a bind-mounted file, a file in a directory that the account may not write, or a file of
// another owner. With ReceiveOptions.InPlace, the receiver writes into the existing file. It truncates the file only
// after the last block, so that a copy of a file onto itself loses nothing.

// InPlaceHint tells a person how to write a file for which MayWorkInPlace is true.
const InPlaceHint = "use --in-place to overwrite the existing file, which is not atomic"

// MayWorkInPlace reports whether an attempt to replace a file has failed for a reason that may not apply to writing
// into the file.
func MayWorkInPlace(err error) bool {
	if e, ok := errors.AsType[*wire.Refusal](err); ok {
		return e.Code == wire.CodeForbidden
	}
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.EROFS) || errors.Is(err, unix.EBUSY) || errors.Is(err, unix.EXDEV)
}

// withInPlaceHint returns the error for a file that was not written. It names --in-place if that would work.
func (r *Receiver) withInPlaceHint(d *incomingDir, name string, err error) error {
	if r.opts.InPlace || !MayWorkInPlace(err) {
		return err
	}
	old, _ := statReplaceable(d.fd, name)
	if old == nil || unix.Faccessat(int(d.fd.Fd()), name, unix.W_OK, 0) != nil {
		return err
	}
	return wire.NewRefusal(wire.CodeForbidden, "%s; %s", fileErrorRefusal(err, "cannot replace "+displayPathOf(d, name)).Msg, InPlaceHint)
}

// openInPlace opens an existing regular file for writing, and returns its size.
func openInPlace(dir *os.File, name string) (*os.File, int64, error) {
	file, err := openAt(dir, name, unix.O_RDWR|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, 0, err
	}

	st, err := statFile(file)
	if err == nil && fileTypeOf(st) != unix.S_IFREG {
		err = errNotRegular
	}
	if err != nil {
		file.Close()
		return nil, 0, err
	}

	return file, st.Size, nil
}

// openForOverwrite makes f write into the existing file. The old content counts as an earlier attempt, so equal blocks
// are not sent, and holes overwrite it.
func (f *incomingFile) openForOverwrite() error {
	file, size, err := openInPlace(f.dir.fd, f.finalName)
	f.file = file
	f.inPlace = true
	f.inPlaceOldBlocks = blockCount(size)
	f.resumableBlocks = min(f.inPlaceOldBlocks, f.blockCount)
	return err
}

// writeSmallInPlace writes a small file into the existing one, or creates it. It first waits for turn().
func writeSmallInPlace(d *incomingDir, name string, f smallFileFrame, turn func() error) error {
	if err := turn(); err != nil {
		return err
	}

	old, err := statReplaceable(d.fd, name)
	if err != nil {
		return err
	}
	if old == nil {
		return writeSmallFile(d, name, f, nil)
	}

	file, _, err := openInPlace(d.fd, name)
	if err != nil {
		return err
	}
	defer file.Close()

	if _, err := file.Write(f.content); err != nil {
		return err
	}
	if err := file.Truncate(int64(len(f.content))); err != nil {
		return err
	}

	return syncAndCloseInPlace(d.fd, file, name, f.mtime)
}

// syncAndCloseInPlace flushes and closes a file that was written in place. The flush at the end of the copy would miss a
// file that is mounted from another file system.
func syncAndCloseInPlace(dir, file *os.File, name string, mtime int64) error {
	setMtimeAt(dir, name, mtime) // ignore the error: only the owner may set the time
	if err := errors.Join(ignoreUnsupported(syncWithBarrier(file)), file.Close()); err != nil {
		return &inPlaceFlushError{err}
	}
	return nil
}

// inPlaceFlushError means that a file has its new content in memory, but perhaps not on the disk.
type inPlaceFlushError struct{ cause error }

func (e *inPlaceFlushError) Error() string { return e.cause.Error() }
