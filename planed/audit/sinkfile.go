package audit

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/diskspace"
	"fleet.example/fleet/core/system/durable"
)

// A sink's file is rotated when it reaches maxFileBytes, or a smaller size on a small disk.
const (
	maxFileBytes      = 32 << 20
	minFileBytes      = 64 << 10
	filesPerSmallDisk = 32
)

// sinkFile is the file to which a sink appends. See rotated.go for what a rotation guarantees.
type sinkFile struct {
	file      *os.File
	path      string // without symbolic links
	size      int64
	sizeLimit int64
	rotateAt  int64 // sizeLimit, or more after a rotation has failed
	onRotate  func()
}

// openSinkFile also returns the file's last entry. It reads only the end of the file.
func openSinkFile(target string, onRotate func()) (*sinkFile, wire.AuditEntry, error) {
	var last wire.AuditEntry
	if st, err := os.Stat(target); err == nil && !st.Mode().IsRegular() {
		return nil, last, fmt.Errorf("cannot open the audit sink: %s is not a regular file", target)
	}
	if err := finishInterruptedRotation(resolveLinks(target)); err != nil {
		return nil, last, fmt.Errorf("cannot open the audit sink: %w", err)
	}

	f, err := os.OpenFile(target, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, last, fmt.Errorf("cannot open the audit sink: %w", err)
	}

	last, size, err := trimToLastEntry(f)
	if err != nil {
		f.Close()
		return nil, last, fmt.Errorf("cannot read the audit sink %s: %w", target, err)
	}

	limit := int64(maxFileBytes)
	if disk, _ := diskspace.Of(target); disk.TotalBytes > 0 {
		limit = min(limit, max(disk.TotalBytes/filesPerSmallDisk, minFileBytes))
	}
	return &sinkFile{file: f, path: resolveLinks(target), size: size, sizeLimit: limit, rotateAt: limit, onRotate: onRotate}, last, nil
}

func resolveLinks(path string) string {
	resolved, _ := filepath.EvalSymlinks(path) // opening the file reports the error
	return cmp.Or(resolved, path)
}

func (f *sinkFile) close() error { return f.file.Close() }

// writeLine writes all of a line, or nothing.
func (f *sinkFile) writeLine(line []byte) error {
	if f.size >= f.rotateAt {
		if f.rotateAndWrite(line) == nil {
			f.rotateAt = f.sizeLimit
			f.onRotate()
			return nil
		}
		f.rotateAt = f.size + f.sizeLimit // a file that cannot be renamed, such as a bind mount, must still get every entry
	}

	n, err := f.file.Write(line)
	if err == nil {
		f.size += int64(n)
		return nil
	}

	// The disk is full, and only the beginning of the line may have been written.
	_, _, trimErr := trimToLastEntry(f.file)
	return errors.Join(err, trimErr)
}

// nextFilePath returns where a rotation prepares the file that takes over the path.
func nextFilePath(path string) string {
	return filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".next")
}

// rotateAndWrite starts a new file with this line. After an error, the line has not been written.
func (f *sinkFile) rotateAndWrite(line []byte) error {
	info, err := f.file.Stat()
	if err != nil {
		return err
	}
	if named, err := os.Lstat(f.path); err != nil || !os.SameFile(info, named) || info.Size() < f.sizeLimit {
		return errors.New("another program has rotated the file")
	}

	rotated, err := f.rotatedPath()
	if err != nil {
		return err
	}
	next, err := createNextFile(nextFilePath(f.path), f.file, line)
	if err != nil {
		return err
	}

	if err := f.swapFiles(rotated, next.Name()); err != nil {
		next.Close()
		discardNextFile(next.Name())
		return err
	}

	f.file.Close()
	f.file = next
	f.size = int64(len(line))
	return nil
}

func (f *sinkFile) rotatedPath() (string, error) {
	last, size, err := trimToLastEntry(f.file)
	if err != nil {
		return "", err
	}
	start, err := io.ReadAll(io.NewSectionReader(f.file, 0, min(size, maxLineBytes)))
	if err != nil {
		return "", err
	}

	first, ok := firstEntry(start)
	if !ok {
		return "", errors.New("the file does not start with an audit entry")
	}
	return f.path + rotatedSuffix(first.Seq, HeadAt(last)), nil
}

// discardNextFile empties the file if it cannot remove it, as in an append-only directory. Its line must never take over the path.
func discardNextFile(path string) {
	if os.Remove(path) == nil {
		return
	}
	if f, err := os.OpenFile(path, os.O_WRONLY|os.O_TRUNC|syscall.O_NOFOLLOW, 0); err == nil {
		f.Close()
	}
}

func createNextFile(path string, previous *os.File, line []byte) (*os.File, error) {
	discardNextFile(path) // an earlier attempt may have been unable to
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}

	if err = copyAccess(previous, f); err == nil {
		_, err = f.Write(line)
	}
	if syncErr := f.Sync(); err == nil {
		err = syncErr
	}
	if err != nil {
		f.Close()
		discardNextFile(path)
		return nil, err
	}
	return f, nil
}

// copyAccess copies a file's group, mode and ACL. A log shipper may depend on them, so it fails if a group would lose access.
func copyAccess(from, to *os.File) error {
	want, err := from.Stat()
	if err != nil {
		return err
	}
	got, err := to.Stat()
	if err != nil {
		return err
	}

	group := want.Sys().(*syscall.Stat_t).Gid
	groupHasAccess := want.Mode()&0o070 != 0
	if groupHasAccess && group != got.Sys().(*syscall.Stat_t).Gid { // planed's unit forbids even a chown that changes nothing
		if err := to.Chown(-1, int(group)); err != nil {
			return err
		}
	}

	durable.CopyXattrs(from, to)
	return durable.ChmodIfSupported(to, want.Mode().Perm())
}

func (f *sinkFile) swapFiles(rotated, next string) error {
	if err := f.file.Sync(); err != nil {
		return err
	}
	if err := os.Rename(f.path, rotated); err != nil {
		return err
	}
	if err := os.Rename(next, f.path); err != nil {
		return errors.Join(err, os.Rename(rotated, f.path))
	}

	durable.SyncDir(filepath.Dir(f.path)) // if the renames are lost, the sink copies the later entries again
	return nil
}

// finishInterruptedRotation completes a rotation that has renamed the previous file, and discards one that has not.
func finishInterruptedRotation(path string) error {
	next := nextFilePath(path)
	info, err := os.Lstat(next)
	if err != nil {
		return nil
	}
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) && info.Size() > 0 {
		return durable.Rename(next, path)
	}

	discardNextFile(next)
	return nil
}

// trimToLastEntry finds the last complete entry of the file and removes any incomplete line that a crash or a
// full disk left after it. end is the new size of the file.
func trimToLastEntry(f *os.File) (last wire.AuditEntry, end int64, err error) {
	info, err := f.Stat()
	if err != nil {
		return last, 0, err
	}

	end, hasCR, err := startOfLine(f, info.Size())
	if err != nil {
		return last, 0, err
	}
	if hasCR { // do not truncate: with CR line endings, this "line" may be the whole log
		return last, 0, errors.New("its lines end with CR instead of LF")
	}

	if end > 0 {
		if last, err = entryEndingAt(f, end); err != nil {
			return last, 0, err
		}
	}
	if end < info.Size() {
		err = f.Truncate(end)
	}
	return last, end, err
}

// entryEndingAt returns the number, time and hash of the entry whose line ends at this offset.
func entryEndingAt(f *os.File, end int64) (wire.AuditEntry, error) {
	start, _, err := startOfLine(f, end-1)
	if err != nil {
		return wire.AuditEntry{}, err
	}
	line, err := io.ReadAll(io.NewSectionReader(f, start, min(end-start, maxLineBytes)))
	if err != nil {
		return wire.AuditEntry{}, err
	}

	var e struct {
		Seq  uint64          `json:"seq"`
		At   wire.HashedTime `json:"at"`
		Hash string          `json:"hash"`
	}
	if err := json.Unmarshal(bytes.TrimSpace(line), &e); err != nil {
		return wire.AuditEntry{}, fmt.Errorf("a line of the file is not an audit entry: %s", err)
	}
	return wire.AuditEntry{Seq: e.Seq, At: e.At, Hash: e.Hash}, nil
}

// startOfLine returns the offset after the last LF before end, or 0. It also reports whether there is a CR in between.
func startOfLine(f *os.File, end int64) (start int64, hasCR bool, err error) {
	buffer := make([]byte, 16<<10)
	for end > 0 {
		block := buffer[:min(end, int64(len(buffer)))]
		end -= int64(len(block))
		if _, err := f.ReadAt(block, end); err != nil {
			return 0, false, err
		}

		afterLF := bytes.LastIndexByte(block, '\n') + 1
		hasCR = hasCR || bytes.ContainsRune(block[afterLF:], '\r')
		if afterLF > 0 {
			return end + int64(afterLF), hasCR, nil
		}
	}
	return 0, hasCR, nil
}
