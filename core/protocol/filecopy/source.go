package filecopy

import (
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
)

// FS opens the top-level path of a source or destination, following symbolic links. Use LocalFS for
// unrestricted access, or an *os.Root to confine paths to one directory. Entries below the top level do not go
// through FS: they are opened relative to their parent directory, without following links.
type FS interface {
	Lstat(name string) (fs.FileInfo, error)
	Stat(name string) (fs.FileInfo, error)
	OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error)
	Readlink(name string) (string, error)
}

// LocalFS opens any path that the process can access.
type LocalFS struct{}

// Lstat calls os.Lstat.
func (LocalFS) Lstat(name string) (fs.FileInfo, error) { return os.Lstat(name) }

// Stat calls os.Stat.
func (LocalFS) Stat(name string) (fs.FileInfo, error) { return os.Stat(name) }

// OpenFile calls os.OpenFile.
func (LocalFS) OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	return os.OpenFile(name, flag, perm)
}

// Readlink calls os.Readlink.
func (LocalFS) Readlink(name string) (string, error) { return os.Readlink(name) }

// Source is what a copy reads: an open file or directory, a symbolic link, or a group of those.
type Source struct {
	path       string
	file       *os.File // nil for a symbolic link
	st         *unix.Stat_t
	linkTarget string // the target of a symbolic link

	group *sourceGroup // if set, the other fields are empty
}

// Size returns the size of a regular file or a group of them in bytes, and -1 for anything else.
func (s *Source) Size() int64 {
	if s.group != nil {
		return s.group.totalBytes
	}
	if s.file == nil || fileTypeOf(s.st) == unix.S_IFDIR {
		return -1
	}
	return s.st.Size
}

// dirIdentities returns the identity of each top-level directory.
func (s *Source) dirIdentities() map[fileVersion]bool {
	switch {
	case s.group != nil:
		return s.group.dirIdentities
	case fileTypeOf(s.st) == unix.S_IFDIR:
		return map[fileVersion]bool{identityOf(s.st): true}
	}
	return nil
}

// Close closes the file or directory.
func (s *Source) Close() error {
	if s.file == nil {
		return nil
	}
	return s.file.Close()
}

// OpenSource opens the source of a copy. If `recursive` is false, the source must be a regular file or a
// symbolic link to one. Otherwise the source can also be a directory, and a symbolic link is copied as a link
// unless a slash follows its name.
func OpenSource(t FS, at string, recursive bool) (*Source, error) {
	stat := t.Stat
	if recursive {
		stat = t.Lstat
	}

	st, err := stat(at)
	if err != nil {
		return nil, fileErrorRefusal(err, at)
	}

	s := &Source{path: at}
	switch m := st.Mode(); {
	case m.IsDir() && !recursive:
		e := wire.NewRefusal(wire.CodeNotAFile, "%s is a directory", at)
		e.Hint = "use -r to copy a directory and everything in it"
		return nil, e
	case m.IsDir():
		s.file, err = t.OpenFile(at, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NONBLOCK, 0)
	case m&fs.ModeSymlink != 0:
		s.linkTarget, err = t.Readlink(at)
		s.st = &unix.Stat_t{Mode: unix.S_IFLNK, Mtim: unix.NsecToTimespec(st.ModTime().UnixNano())}
		if err != nil {
			return nil, fileErrorRefusal(err, at)
		}
		return s, nil
	case m.IsRegular():
		s.file, err = t.OpenFile(at, os.O_RDONLY|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	default:
		return nil, wire.NewRefusal(wire.CodeNotAFile, "%s is a %s, not a file", at, specialFileTypeName(m))
	}
	if err != nil {
		return nil, fileErrorRefusal(err, at)
	}

	s.st, err = statFile(s.file)
	if err == nil && (fileTypeOf(s.st) == unix.S_IFDIR) != st.IsDir() {
		err = errNotRegular
	}
	if err == nil && fileTypeOf(s.st) != unix.S_IFDIR && fileTypeOf(s.st) != unix.S_IFREG {
		err = errNotRegular
	}
	if err != nil {
		s.file.Close()
		return nil, fileErrorRefusal(err, at)
	}

	return s, nil
}

func specialFileTypeName(m fs.FileMode) string {
	switch {
	case m&fs.ModeNamedPipe != 0:
		return fileTypeName(unix.S_IFIFO)
	case m&fs.ModeSocket != 0:
		return fileTypeName(unix.S_IFSOCK)
	}
	return fileTypeName(0)
}
