// Package files reads, writes, lists and removes the account's files for the API.
//
// It guarantees:
//   - A file always has its complete old or its complete new content, even if a process is killed
//     or the disk is full. New content is written to a temporary file in the same directory,
//     compared with the sender's checksum, and synced. The temporary file gets the old file's mode,
//     owner and attributes, and is then renamed. A crash before the rename leaves the old file and
//     a temporary file.
//   - Two writers in this process cannot silently overwrite each other. The conditions of a write are checked
//     again just before the rename, under a lock for the name. A write can be lost only if another program
//     makes it between that check and the rename.
//   - Opening a file never blocks. The package checks the file type first, opens only regular files and
//     directories, and uses O_NONBLOCK.
//   - The CheckUnchanged method tells a reader whether the file changed while it was being read.
//
// If a Tree is an *os.Root, no path, symlink or race leads out of it. The package knows nothing
// about HTTP and tokens.
//
// # Rare cases
//
// `fleet file cat` resumes after a lost connection, unless the file has changed or grown. It gives up after five
// attempts without progress, so it can fail while the agent restarts. Files in `/proc` and `/sys` are limited to 32
// MiB.
package files

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/rmtree"
)

// Tree is the set of files that can be accessed. It is implemented by *os.Root, Confined and
// Unconfined.
type Tree interface {
	Lstat(name string) (fs.FileInfo, error)
	Stat(name string) (fs.FileInfo, error)
	OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error)
	Readlink(name string) (string, error)
	Link(from, to string) error
	Rename(from, to string) error
	Remove(name string) error
	Mkdir(name string, perm fs.FileMode) error
}

// Unconfined is a Tree of all files that the account can access.
type Unconfined struct{}

func (Unconfined) Lstat(name string) (fs.FileInfo, error) { return os.Lstat(name) }
func (Unconfined) Stat(name string) (fs.FileInfo, error)  { return os.Stat(name) }
func (Unconfined) OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	return os.OpenFile(name, flag, perm)
}
func (Unconfined) Mkdir(name string, perm fs.FileMode) error { return os.Mkdir(name, perm) }
func (Unconfined) Readlink(name string) (string, error)      { return os.Readlink(name) }
func (Unconfined) Link(from, to string) error                { return os.Link(from, to) }
func (Unconfined) Rename(from, to string) error              { return os.Rename(from, to) }
func (Unconfined) Remove(name string) error                  { return os.Remove(name) }

// Files gives access to the files in one Tree. It is safe for concurrent use.
type Files struct {
	Tree  Tree
	Home  string // relative paths start here
	Umask fs.FileMode

	ownerNames OwnerCache
	lockOwner  *Files // if set, this Files uses the locks of parent (see WithTree)

	mu         sync.Mutex
	locksByKey map[string]*nameLock // locks for the directory entries that are being written or removed
}

// nameLock is the lock of one directory entry.
type nameLock struct {
	sync.Mutex
	refs int
}

// lockKey identifies a directory entry by its directory and name, so that all spellings of a
// path have the same key. If the directory does not exist, the path itself is the key.
func (f *Files) lockKey(at string) string {
	at = strings.TrimRight(at, "/")
	if st, err := f.Tree.Stat(parentDir(at)); err == nil {
		if sys, ok := st.Sys().(*syscall.Stat_t); ok {
			return fmt.Sprintf("%d:%d/%s", sys.Dev, sys.Ino, path.Base(at))
		}
	}
	return path.Clean(at)
}

// lockEntry locks the directory entry that a path refers to.
func (f *Files) lockEntry(at string) (unlock func()) {
	at = f.lockKey(at)
	if f.lockOwner != nil {
		f = f.lockOwner
	}

	f.mu.Lock()
	if f.locksByKey == nil {
		f.locksByKey = map[string]*nameLock{}
	}
	n := f.locksByKey[at]
	if n == nil {
		n = &nameLock{}
		f.locksByKey[at] = n
	}
	n.refs++
	f.mu.Unlock()

	n.Lock()
	return func() {
		n.Unlock()
		f.mu.Lock()
		defer f.mu.Unlock()
		if n.refs--; n.refs == 0 {
			delete(f.locksByKey, at)
		}
	}
}

// maxPath is the longest path that is accepted, in bytes. PATH_MAX is 4096 on Linux.
const maxPath = 4096

// absolutePath converts a path from a client to an absolute one. It leaves symlinks and `..` to
// the operating system.
func (f *Files) absolutePath(p string) (string, error) {
	switch {
	case strings.ContainsRune(p, 0):
		return "", wire.NewRefusal(wire.CodeBadRequest, "a path must not contain a NUL byte")
	case len(p) > maxPath:
		return "", wire.NewRefusal(wire.CodeBadRequest, "the path is too long (limit %d bytes)", maxPath)
	case p == "" || p == "~":
		return f.Home, nil
	case strings.HasPrefix(p, "~/"):
		return f.Home + p[1:], nil
	case !strings.HasPrefix(p, "/"):
		return f.Home + "/" + p, nil
	}

	return p, nil
}

// Stat describes the file at a path. If `follow` is true, it describes the target of a symlink.
func (f *Files) Stat(p string, follow bool) (*wire.FileInfo, error) {
	at, err := f.absolutePath(p)
	if err != nil {
		return nil, err
	}

	stat := f.Tree.Lstat
	if follow {
		stat = f.Tree.Stat
	}

	st, err := stat(at)
	if err != nil {
		return nil, toRefusal(err, at)
	}

	return f.describe(at, st), nil
}

func (f *Files) describe(at string, st fs.FileInfo) *wire.FileInfo {
	i := &wire.FileInfo{Name: wire.Bytes(path.Base(at)), Path: wire.Bytes(at), Type: fileType(st.Mode()), Size: st.Size(),
		Mode: fmt.Sprintf("%04o", durable.UnixPermissions(st.Mode())), ModifiedAt: wire.Time{Time: st.ModTime()}, ETag: etag(st)}
	if s, ok := st.Sys().(*syscall.Stat_t); ok {
		i.UID, i.GID = int(s.Uid), int(s.Gid)
		i.User, i.Group = f.ownerNames.Lookup(i.UID, i.GID)
	}

	if i.Type == wire.FileSymlink {
		if to, err := f.Tree.Readlink(at); err == nil {
			i.LinkTarget = wire.Bytes(to)
		}
	}

	return i
}

func fileType(m fs.FileMode) string {
	switch {
	case m.IsRegular():
		return wire.FileRegular
	case m.IsDir():
		return wire.FileDirectory
	case m&fs.ModeSymlink != 0:
		return wire.FileSymlink
	case m&fs.ModeNamedPipe != 0:
		return wire.FileFIFO
	case m&fs.ModeSocket != 0:
		return wire.FileSocket
	}

	return wire.FileDevice
}

// etag returns a value that changes whenever the file is replaced or its content or attributes change. It
// includes the ctime, because programs cannot forge that timestamp.
func etag(st fs.FileInfo) string {
	s, ok := st.Sys().(*syscall.Stat_t)
	if !ok {
		return ""
	}
	sec, nsec := ctime(s)
	var b []byte
	for _, n := range []int64{int64(s.Dev), int64(s.Ino), st.Size(), st.ModTime().UnixNano(), sec, nsec} {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:12])
}

// Open opens a regular file for reading. The caller closes it.
func (f *Files) Open(p string) (*os.File, *wire.FileInfo, error) {
	at, err := f.absolutePath(p)
	if err != nil {
		return nil, nil, err
	}

	st, err := f.Tree.Stat(at) // check first: opening a device can have side effects
	if err == nil {
		err = requireRegular(st, at)
	}
	if err != nil {
		return nil, nil, toRefusal(err, at)
	}

	file, err := f.Tree.OpenFile(at, os.O_RDONLY|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	if err != nil {
		return nil, nil, toRefusal(err, at)
	}

	if st, err = file.Stat(); err == nil {
		err = requireRegular(st, at)
	}
	if err != nil {
		file.Close()
		return nil, nil, toRefusal(err, at)
	}

	return file, f.describe(at, st), nil
}

// CheckUnchanged returns an error if the file has changed since Open.
func (f *Files) CheckUnchanged(file *os.File, before *wire.FileInfo) error {
	st, err := file.Stat()
	if err != nil {
		return toRefusal(err, string(before.Path))
	}
	if etag(st) != before.ETag {
		return wire.NewRefusal(wire.CodeChanged, "%s changed while it was being read", before.Path)
	}
	return nil
}

// WasOnlyAppended reports whether a file that has changed is longer than before, and still has the part that was read from it.
// `sum` is the SHA-256 of the first read of that part.
func WasOnlyAppended(file *os.File, before *wire.FileInfo, part *io.SectionReader, sum []byte) bool {
	st, err := file.Stat()
	if err != nil || st.Size() <= before.Size {
		return false
	}
	second := sha256.New()
	_, err = io.Copy(second, part)
	return err == nil && bytes.Equal(second.Sum(nil), sum)
}

func requireRegular(st fs.FileInfo, at string) error {
	if !st.Mode().IsRegular() {
		return wire.NewRefusal(wire.CodeNotAFile, "%s is a %s, not a file", at, fileType(st.Mode()))
	}
	return nil
}

// listBatchSize is how many entries are read at once. A directory can have millions of entries.
const listBatchSize = 512

// List calls each() for every entry of a directory, in the directory's order. It skips entries that
// disappear in the meantime. If each() returns an error, List stops and returns that error.
func (f *Files) List(p string, each func(*wire.FileInfo) error) error {
	at, err := f.absolutePath(p)
	if err != nil {
		return err
	}

	st, err := f.Tree.Stat(at)
	if err != nil {
		return toRefusal(err, at)
	}
	if !st.IsDir() {
		return wire.NewRefusal(wire.CodeNotADir, "%s is a %s, not a directory", at, fileType(st.Mode()))
	}

	dir, err := f.Tree.OpenFile(at, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NONBLOCK, 0)
	if err != nil {
		return toRefusal(err, at)
	}
	defer dir.Close()

	for {
		entries, err := dir.ReadDir(listBatchSize)
		for _, e := range entries {
			st, err := e.Info()
			if errors.Is(err, fs.ErrNotExist) {
				continue
			}
			if err != nil {
				return toRefusal(err, at)
			}
			if err := each(f.describe(strings.TrimRight(at, "/")+"/"+e.Name(), st)); err != nil {
				return err
			}
		}

		switch {
		case err == io.EOF:
			return nil
		case err != nil:
			return toRefusal(err, at)
		}
	}
}

// isHomeOrAncestor reports whether the path leads to the home directory or to one of its parents, no
// matter how the path is written.
func (f *Files) isHomeOrAncestor(at string) bool {
	clean, home := path.Clean(at), path.Clean(f.Home)
	if clean == "/" || clean == home || strings.HasPrefix(home, clean+"/") {
		return true
	}

	// A symlink before ".." can make the cleaned path wrong, so compare the directories themselves.
	st, err := f.Tree.Lstat(strings.TrimRight(at, "/"))
	if err != nil || !st.IsDir() {
		return false
	}

	if real, err := filepath.EvalSymlinks(home); err == nil {
		home = real
	}

	for {
		if above, err := os.Stat(home); err == nil && os.SameFile(st, above) {
			return true
		}
		up := path.Dir(home)
		if up == home || home == "." {
			return false
		}
		home = up
	}
}

// Remove removes a file, a symlink or an empty directory. If `all` is true, it also removes a non-empty
// directory, but stops at mount points. If `tag` is not empty, the file must have this ETag.
func (f *Files) Remove(p, tag string, all bool) error {
	at, err := f.absolutePath(p)
	if err != nil {
		return err
	}
	if f.isHomeOrAncestor(at) {
		return wire.NewRefusal(wire.CodeForbidden, "refusing to remove %s: it contains the account's home directory", at)
	}

	if base := path.Base(at); base == "." || base == ".." {
		return wire.NewRefusal(wire.CodeBadRequest, "cannot remove %s: the path must not end in . or ..", at)
	}

	unlock := f.lockEntry(at)
	defer unlock()

	st, err := f.Tree.Lstat(strings.TrimRight(at, "/"))
	if err != nil {
		return toRefusal(err, at)
	}
	if tag != "" && etag(st) != tag {
		return etagMismatch(at)
	}

	name := strings.TrimRight(at, "/")
	err = f.Tree.Remove(name)
	mayHaveEntries := errors.Is(err, syscall.ENOTEMPTY) || errors.Is(err, syscall.EEXIST) || errors.Is(err, syscall.EBUSY)
	if all && mayHaveEntries {
		err = f.removeTree(name)
	}

	return toRefusal(err, at)
}

// removeTree removes a directory with its contents, except for mount points.
func (f *Files) removeTree(name string) error {
	above, base := path.Split(name)
	parent, err := f.Tree.OpenFile(above+".", os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer parent.Close()
	err = rmtree.RemoveIn(parent, base, name)
	if mounted, ok := errors.AsType[*rmtree.SkippedMountsError](err); ok {
		return wire.NewRefusal(wire.CodeConflict, "%v", mounted)
	}
	return err
}

func etagMismatch(at string) error {
	return wire.NewRefusal(wire.CodePrecondition, "%s does not match the given ETag", at)
}

// toRefusal converts a system error to a wire.Refusal. It returns nil if err is nil.
func toRefusal(err error, at string) error {
	if err == nil {
		return nil
	}
	return wire.RefusalFromFileError(err, at)
}
