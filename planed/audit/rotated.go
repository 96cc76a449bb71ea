package audit

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/diskspace"
	"fleet.example/fleet/core/system/durable"
)

// A sink renames a full file to FILE.FIRST-LAST-HASH, where FIRST and LAST are the numbers of its entries, and HASH is the start of
// the last entry's hash. A log shipper may still be reading that file, so only the next rotation compresses it and adds ".gz".
//
// Invariant: the current file and the rotated files that lead up to it contain every copied entry exactly once.
//
//   - The current file is never empty after a rotation, and its first entry has the hash of the entry before it. That names the
//     previous file, and so on. A file that was renamed or set aside therefore still finds its own history, even if the same
//     directory has rotated files from after a restore.
//   - Files with the same name have the same entries, so replacing one loses nothing.
//   - A plain file is removed only after its compressed form is on the disk. Nothing else is ever removed.

const (
	// CompressedSuffix ends the name of a copy that is compressed with gzip.
	CompressedSuffix = ".gz"
	hashDigitsInName = 16
)

var rotatedNamePattern = regexp.MustCompile(`\.(\d{12,19})-(\d{12,19}-[0-9a-f]{16})(\.gz)?$`)

func rotatedSuffix(first uint64, last wire.AuditHead) string {
	return fmt.Sprintf(".%012d-%s", first, nameOfEnd(last))
}

// nameOfEnd returns the part of a rotated file's name that identifies its last entry.
func nameOfEnd(last wire.AuditHead) string {
	return fmt.Sprintf("%012d-%.*s", last.Seq, hashDigitsInName, last.Hash)
}

type rotatedFile struct {
	path         string // without CompressedSuffix
	isCompressed bool
	firstSeq     uint64
	end          string // see nameOfEnd
}

// listRotated returns a directory's rotated files. Root may call it for a directory of the plane's account, so it skips links.
func listRotated(dir string) (files []rotatedFile) {
	entries, _ := os.ReadDir(dir) // readers then miss entries, which the hash chain reveals
	for _, e := range entries {
		parts := rotatedNamePattern.FindStringSubmatch(e.Name())
		if parts == nil || !e.Type().IsRegular() {
			continue
		}
		first, _ := strconv.ParseUint(parts[1], 10, 64)
		path := filepath.Join(dir, strings.TrimSuffix(e.Name(), CompressedSuffix))
		files = append(files, rotatedFile{path: path, isCompressed: parts[3] != "", firstSeq: first, end: parts[2]})
	}

	slices.SortStableFunc(files, func(a, b rotatedFile) int { return cmp.Compare(a.firstSeq, b.firstSeq) })
	return files
}

// compressRotated compresses the rotated files of a sink, except the one that the current file continues. A file stays as it is if
// that fails, until the next call.
func compressRotated(ctx context.Context, sinkPath string) {
	rotated := listRotated(filepath.Dir(sinkPath)) // first, so that it lacks the file of a concurrent rotation
	current, err := openCopyFile(sinkPath, 0)
	if err != nil {
		return
	}
	latest, _ := current.previousEntry()
	current.Close()

	for _, f := range rotated {
		isOwn := rotatedNamePattern.ReplaceAllString(f.path, "") == filepath.Clean(sinkPath) // replicas can share a directory
		if isOwn && !f.isCompressed && f.end != nameOfEnd(latest) {
			compressFile(ctx, f.path)
		}
	}
}

func compressFile(ctx context.Context, path string) error {
	plain, err := os.Open(path)
	if err != nil {
		return err
	}
	defer plain.Close()
	info, err := plain.Stat()
	if err != nil {
		return err
	}

	target := path + CompressedSuffix
	if err := durable.RemoveTempFilesOf(target); err != nil { // in an append-only directory, each attempt would leave another one
		return err
	}
	if disk, _ := diskspace.Of(path); disk.FreeBytesBelow(info.Size() / 2) {
		return syscall.ENOSPC // an attempt would take the store's last space
	}
	temp, err := durable.CreateTemp(filepath.Dir(target), filepath.Base(target))
	if err != nil {
		return err
	}
	defer os.Remove(temp.Name())
	defer temp.Close()

	defer context.AfterFunc(ctx, func() { plain.Close() })()
	if err := copyAccess(plain, temp); err != nil {
		return err
	}
	compressed := gzip.NewWriter(temp)
	if _, err := io.Copy(compressed, plain); err != nil {
		return err
	}
	if err := cmp.Or(compressed.Close(), temp.Sync()); err != nil {
		return err
	}

	if err := durable.Rename(temp.Name(), target); err != nil {
		return err
	}
	return durable.Remove(path)
}

// OpenCopy opens a copy of the audit log for ReadCopy. The file can be compressed. If its directory has the rotated files that
// lead up to it, the result starts with those.
func OpenCopy(path string) (io.ReadCloser, error) {
	last, err := openCopyFile(path, 0)
	if err != nil {
		return nil, err
	}

	rotated := listRotated(filepath.Dir(resolveLinks(path)))
	chain := &fileChain{last: last}
	for previous, more := last.previousEntry(); more; {
		i := slices.IndexFunc(rotated, func(f rotatedFile) bool { return f.end == nameOfEnd(previous) })
		if i < 0 {
			break
		}

		file, err := openRotated(rotated[i].path)
		if err != nil {
			last.Close()
			return nil, err
		}
		previous, more = file.previousEntry()
		file.Close()

		chain.earlierPaths = append(chain.earlierPaths, rotated[i].path)
		rotated = slices.Delete(rotated, i, i+1)
	}

	slices.Reverse(chain.earlierPaths)
	return chain, nil
}

// copyFile reads one file of a copy.
type copyFile struct {
	*bufio.Reader
	file *os.File
}

func (f *copyFile) Close() error { return f.file.Close() }

func openCopyFile(path string, flags int) (*copyFile, error) {
	file, err := os.OpenFile(path, os.O_RDONLY|flags, 0)
	if err != nil {
		return nil, err
	}

	content, err := Decompress(file)
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return &copyFile{bufio.NewReaderSize(content, maxLineBytes), file}, nil
}

// Decompress returns the content of r, which may or may not be compressed with gzip.
func Decompress(r io.Reader) (io.Reader, error) {
	buffered := bufio.NewReader(r)
	magic, err := buffered.Peek(2)
	if string(magic) == "\x1f\x8b" {
		return gzip.NewReader(buffered)
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return buffered, err
}

// openRotated tries both names, because the sink may be compressing the file right now.
func openRotated(path string) (*copyFile, error) {
	file, err := openCopyFile(path, syscall.O_NOFOLLOW)
	if errors.Is(err, fs.ErrNotExist) {
		return openCopyFile(path+CompressedSuffix, syscall.O_NOFOLLOW)
	}
	return file, err
}

// previousEntry identifies the entry before the file's first one. It consumes nothing.
func (f *copyFile) previousEntry() (wire.AuditHead, bool) {
	start, _ := f.Peek(maxLineBytes) // a decompressor returns its error again when it is read
	first, ok := firstEntry(start)
	return wire.AuditHead{Seq: first.Seq - 1, Hash: first.PrevHash}, ok && first.Seq > 1
}

func firstEntry(text []byte) (e wire.AuditEntry, ok bool) {
	line, _, _ := bytes.Cut(text, []byte("\n"))
	err := json.Unmarshal(line, &e)
	return e, err == nil && e.Seq > 0
}

// fileChain reads rotated files one at a time, and then the last file.
type fileChain struct {
	earlierPaths []string
	current      *copyFile
	last         *copyFile
}

func (c *fileChain) Read(p []byte) (n int, err error) {
	for n == 0 && len(p) > 0 && len(c.earlierPaths) > 0 {
		if c.current == nil {
			if c.current, err = openRotated(c.earlierPaths[0]); err != nil {
				return 0, err
			}
		}

		n, err = c.current.Read(p)
		if errors.Is(err, io.EOF) {
			c.current.Close()
			c.current = nil
			c.earlierPaths = c.earlierPaths[1:]
		} else if err != nil {
			return n, fmt.Errorf("%s: %w", c.current.file.Name(), err)
		}
	}

	if n > 0 {
		return n, nil
	}
	return c.last.Read(p)
}

func (c *fileChain) Close() error {
	if c.current != nil {
		c.current.Close()
	}
	return c.last.Close()
}
