package files

import (
	"os"
	"path"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
)

// WatchTarget is a directory to watch, or one entry in it.
type WatchTarget struct {
	Dir       *os.File // the open directory; the caller closes it
	DirPath   string   // its absolute path
	EntryName string   // the entry to watch, or "" for the whole directory
}

// OpenForWatch opens the directory at p or, if p is a file, its parent directory. It follows a symlink to a
// directory. It refuses a symlink to a file, because watching the link's directory would miss changes to the
// target.
func (f *Files) OpenForWatch(p string) (*WatchTarget, error) {
	at, err := f.absolutePath(p)
	if err != nil {
		return nil, err
	}

	st, err := f.Tree.Lstat(at)
	if err != nil {
		return nil, toRefusal(err, at)
	}

	if st.Mode()&os.ModeSymlink != 0 {
		if st, err = f.Tree.Stat(at); err != nil {
			return nil, toRefusal(err, at)
		}
		if !st.IsDir() {
			e := wire.NewRefusal(wire.CodeNotAFile, "%s is a symlink to a file", at)
			e.Hint = "watch the target of the symlink instead"
			return nil, e
		}
	}

	target := &WatchTarget{DirPath: at}
	if !st.IsDir() {
		target.DirPath, target.EntryName = parentDir(at), path.Base(at)
	}

	if target.Dir, err = f.Tree.OpenFile(target.DirPath, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NONBLOCK, 0); err != nil {
		return nil, toRefusal(err, target.DirPath)
	}

	return target, nil
}

// IsConfined reports whether f is restricted to certain directories. If so, the caller must not open files
// directly by path, which would bypass the restriction.
func (f *Files) IsConfined() bool {
	_, free := f.Tree.(Unconfined)
	return !free
}
