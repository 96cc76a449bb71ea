package sftpserver

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pkg/sftp"
	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/system/durable"
)

func (s *server) Fileread(r *sftp.Request) (io.ReaderAt, error)  { return s.OpenFile(r) }
func (s *server) Filewrite(r *sftp.Request) (io.WriterAt, error) { return s.OpenFile(r) }

func (s *server) OpenFile(r *sftp.Request) (_ sftp.WriterAtReaderAt, err error) {
	flags := []int{os.O_RDONLY, os.O_RDONLY, os.O_WRONLY, os.O_RDWR}[r.Flags&3]
	for bit, flag := range []int{os.O_APPEND, os.O_CREATE, os.O_TRUNC, os.O_EXCL} {
		flags |= flag * int(r.Flags>>(2+bit)&1)
	}

	s.justOpened, err = os.OpenFile(s.request.Path, flags, modeOf(r, 0o666))
	if flags&os.O_APPEND != 0 {
		return appender{s.justOpened}, err
	}
	return s.justOpened, err
}

type appender struct{ *os.File }

func (a appender) WriteAt(p []byte, _ int64) (int, error) { return a.Write(p) }

func modeOf(r *sftp.Request, usual fs.FileMode) fs.FileMode {
	if a := r.Attributes(); a != nil && r.AttrFlags().Permissions {
		return durable.FileMode(a.Mode)
	}
	return usual
}

func (s *server) PosixRename(r *sftp.Request) error { return s.Filecmd(r) }

func (s *server) Filecmd(r *sftp.Request) error {
	path := s.request.Path
	second, _ := cutString(s.request.Rest)
	switch s.request.Type {
	case typeMkdir:
		return os.Mkdir(path, modeOf(r, 0o777))
	case typeSetstat:
		return setAttrs(r, namedFile(path), func(times []unix.Timeval) error { return unix.Utimes(path, times) })
	case typeFsetstat:
		return setAttrs(r, s.files[path], func(times []unix.Timeval) error { return unix.Futimes(int(s.files[path].Fd()), times) })
	}

	switch r.Method {
	case "Setstat":
		return s.files[path].Sync()
	case "Remove":
		return unix.Unlink(path)
	case "Rmdir":
		return unix.Rmdir(path)
	case "Rename":
		return durable.RenameNoReplace(path, second)
	case "PosixRename":
		return unix.Rename(path, second)
	case "Symlink":
		return unix.Symlink(path, second)
	case "Link":
		return unix.Link(path, second)
	}
	return sftp.ErrSSHFxOpUnsupported
}

// changeable is an open file or a namedFile.
type changeable interface {
	Truncate(size int64) error
	Chmod(mode fs.FileMode) error
	Chown(uid, gid int) error
}

type namedFile string

func (f namedFile) Truncate(size int64) error    { return os.Truncate(string(f), size) }
func (f namedFile) Chmod(mode fs.FileMode) error { return os.Chmod(string(f), mode) }
func (f namedFile) Chown(uid, gid int) error     { return os.Chown(string(f), uid, gid) }

func setAttrs(r *sftp.Request, f changeable, setTimes func([]unix.Timeval) error) (err error) {
	has, a := r.AttrFlags(), r.Attributes()
	if a == nil {
		return sftp.ErrSSHFxBadMessage
	}

	seconds := func(n uint32) unix.Timeval { return unix.NsecToTimeval(int64(n) * int64(time.Second)) }
	if has.Size {
		err = f.Truncate(int64(a.Size))
	}
	if has.Permissions && err == nil {
		err = f.Chmod(durable.FileMode(a.Mode))
	}
	if has.Acmodtime && err == nil {
		err = setTimes([]unix.Timeval{seconds(a.Atime), seconds(a.Mtime)})
	}
	if has.UidGid && err == nil {
		err = f.Chown(int(int32(a.UID)), int(int32(a.GID)))
	}
	return err
}

func (s *server) Filelist(r *sftp.Request) (_ sftp.ListerAt, err error) {
	switch {
	case r.Method == "List":
		s.justOpened, err = os.OpenFile(s.request.Path, unix.O_DIRECTORY, 0)
		return directory{s.justOpened}, err
	case s.request.Type == typeFstat:
		return entryOf(s.files[s.request.Path].Stat())
	}
	return entryOf(os.Stat(s.request.Path))
}

func (s *server) Lstat(*sftp.Request) (sftp.ListerAt, error) {
	return entryOf(os.Lstat(s.request.Path))
}
func (s *server) Readlink(string) (string, error) { return os.Readlink(s.request.Path) }

type (
	directory struct{ *os.File }
	entry     struct{ fs.FileInfo }
)

func entryOf(info fs.FileInfo, err error) (sftp.ListerAt, error) { return entry{info}, err }

func (e entry) ListAt(to []fs.FileInfo, _ int64) (int, error) {
	return copy(to, []fs.FileInfo{e.FileInfo}), nil
}

func (d directory) ListAt(to []fs.FileInfo, _ int64) (int, error) {
	entries, err := d.Readdir(len(to))
	return copy(to, entries), err
}

// RealPath allows the last element to be missing, because clients resolve a directory before they create it.
func (s *server) RealPath(path string) (string, error) {
	if dir, err := unix.Getwd(); err == nil && !filepath.IsAbs(path) {
		path = dir + "/" + path // Join would resolve link/.. by its text
	}

	resolved, err := filepath.EvalSymlinks(path)
	if dir, name := filepath.Split(strings.TrimRight(path, "/")); errors.Is(err, fs.ErrNotExist) {
		resolved, err = filepath.EvalSymlinks(dir)
		resolved = filepath.Join(resolved, name)
	}
	return resolved, err
}

func (s *server) StatVFS(*sftp.Request) (*sftp.StatVFS, error) {
	var st unix.Statfs_t
	err := unix.Statfs(s.request.Path, &st)
	return &sftp.StatVFS{Bsize: uint64(st.Bsize), Frsize: uint64(st.Bsize), Blocks: st.Blocks, Bfree: st.Bfree, Bavail: st.Bavail,
		Files: st.Files, Ffree: st.Ffree, Favail: st.Ffree, Namemax: 255}, err
}
