package sftpserver

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/pkg/sftp"
	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/system/durable"
)

func (s *server) Fileread(r *sftp.Request) (io.ReaderAt, error)  { return s.OpenFile(r) }
func (s *server) Filewrite(r *sftp.Request) (io.WriterAt, error) { return s.OpenFile(r) }

func (s *server) OpenFile(r *sftp.Request) (sftp.WriterAtReaderAt, error) {
	f, err := os.OpenFile(s.request.Path, systemFlags(s.openFlags), modeOf(r, 0o666))
	s.justOpened = &file{File: f, appends: s.openFlags&openAppend != 0}
	return s.justOpened, statusError(err)
}

func systemFlags(open uint32) (flags int) {
	switch open & (openRead | openWrite) {
	case openWrite:
		flags = os.O_WRONLY
	case openRead | openWrite:
		flags = os.O_RDWR
	}

	for bit, flag := range map[uint32]int{openAppend: os.O_APPEND, openCreate: os.O_CREATE, openTruncate: os.O_TRUNC, openExclusive: os.O_EXCL} {
		if open&bit != 0 {
			flags |= flag
		}
	}
	return flags
}

func modeOf(r *sftp.Request, usual fs.FileMode) fs.FileMode {
	if a := r.Attributes(); a != nil && r.AttrFlags().Permissions {
		return durable.FileMode(a.Mode)
	}
	return usual
}

func (s *server) Filecmd(r *sftp.Request) error { return statusError(s.change(r)) }

func (s *server) change(r *sftp.Request) error {
	path := s.request.Path
	switch s.request.Type {
	case typeMkdir:
		return os.Mkdir(path, modeOf(r, 0o777).Perm())
	case typeSetstat:
		return setAttributes(r, namedFile(path))
	case typeExtended: // see setLinkAttributes
		return setAttributes(r, withoutFollowing(path))
	case typeFsetstat:
		return setAttributes(r, s.files[path])
	}

	second, _ := cutString(s.request.Rest)
	switch r.Method {
	case "Remove":
		return unix.Unlink(path)
	case "Rmdir":
		return unix.Rmdir(path)
	case "Rename":
		return renameWithoutReplacing(path, second)
	case "Symlink":
		return unix.Symlink(path, second)
	}
	return sftp.ErrSSHFxOpUnsupported
}

// renameWithoutReplacing is atomic only for a regular file, because nothing else can be linked everywhere.
func renameWithoutReplacing(from, to string) error {
	info, err := os.Lstat(from)
	if err != nil {
		return err
	}
	if info.Mode().IsRegular() {
		return durable.RenameNoReplace(from, to)
	}

	if _, err := os.Stat(to); err == nil {
		return unix.EEXIST
	}
	return unix.Rename(from, to)
}

func (s *server) Filelist(r *sftp.Request) (sftp.ListerAt, error) {
	switch {
	case r.Method == "List":
		dir, err := os.OpenFile(s.request.Path, unix.O_DIRECTORY, 0)
		s.justOpened = &file{File: dir, isDir: true, unlisted: []string{".", ".."}}
		return s.justOpened, statusError(err)
	case s.request.Type == typeFstat:
		return entryOf(s.files[s.request.Path].Stat())
	}
	return entryOf(os.Stat(s.request.Path))
}

func (s *server) Lstat(*sftp.Request) (sftp.ListerAt, error) {
	return entryOf(os.Lstat(s.request.Path))
}

func entryOf(info fs.FileInfo, err error) (sftp.ListerAt, error) {
	return entry{info}, statusError(err)
}

func (s *server) Readlink(string) (string, error) {
	target, err := os.Readlink(s.request.Path)
	return target, statusError(err)
}

func (s *server) RealPath(string) (string, error) {
	resolved, err := realPath(s.request.Path)
	return resolved, statusError(err)
}

// realPath allows the last element to be missing, because clients resolve a directory before they create it.
func realPath(path string) (string, error) {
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
