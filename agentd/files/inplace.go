package files

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/filecopy"
	"fleet.example/fleet/core/protocol/wire"
)

// maxBuffered is how much content a write in place receives before it changes the file. A lost connection therefore
// cannot leave half of a smaller file.
const maxBuffered = 1 << 20

// writeInPlace writes the body into the existing file, and then truncates the file.
func (w *writeOp) writeInPlace(body io.Reader) error {
	file, err := w.files.Tree.OpenFile(w.path, os.O_WRONLY|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	if err != nil {
		return err
	}
	defer file.Close()

	body = io.TeeReader(body, w.sum)
	start, err := io.ReadAll(io.LimitReader(body, maxBuffered))
	if err != nil {
		return err
	}

	if len(start) < maxBuffered {
		if err := w.verifySum(); err != nil {
			return err
		}
	}

	if err := w.checkAndChmod(file); err != nil {
		return err
	}

	size, err := io.Copy(file, io.MultiReader(bytes.NewReader(start), body))
	if err != nil {
		return err
	}
	if w.verifySum() != nil {
		return wire.NewRefusal(wire.CodeDamaged, "checksum mismatch: the content was damaged during the transfer; write %s again", w.path)
	}

	if err := file.Truncate(size); err != nil {
		return err
	}
	if err := file.Sync(); err != nil && !errors.Is(err, syscall.EINVAL) { // files in /proc cannot be flushed
		return err
	}

	return file.Close()
}

// checkAndChmod checks the conditions of the write against the open file, and sets the requested mode.
func (w *writeOp) checkAndChmod(file *os.File) error {
	st, err := file.Stat()
	if err != nil {
		return err
	}
	if err := w.request.checkPreconditions(w.path, st); err != nil || w.perm == nil {
		return err
	}
	return file.Chmod(*w.perm)
}

// withInPlaceHint returns the error for a failed write. It names --in-place if that would work. st describes the existing
// file, or is nil.
func (w *writeOp) withInPlaceHint(err error, st fs.FileInfo) error {
	triedToReplace := st != nil && w.request.OnConflict != wire.ConflictInPlace
	if !triedToReplace || !filecopy.MayWorkInPlace(err) || unix.Access(w.path, unix.W_OK) != nil {
		return toRefusal(err, w.path)
	}
	return wire.NewRefusal(wire.CodeForbidden, "%s", wire.RefusalFromFileError(err, "cannot replace "+w.path).Msg).WithHint(filecopy.InPlaceHint)
}
