package files

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"
)

// Confined is a Tree limited to a set of directories. Every name must be an absolute path inside one of them.
// No `..`, symlink or race can lead out of that directory.
type Confined struct{ roots []confinedRoot }

type confinedRoot struct {
	dir  string
	root *os.Root
}

// Confine returns a Tree that is limited to dirs. The first directory must exist; other missing directories are
// skipped. A symlink is treated as a missing directory. The caller must close the result.
func Confine(dirs ...string) (*Confined, error) {
	c := &Confined{}
	for i, dir := range dirs {
		root, err := openRoot(dir)
		if err == nil {
			c.roots = append(c.roots, confinedRoot{dir, root})
			continue
		}
		isMissing := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
		if i == 0 || !isMissing {
			c.Close()
			return nil, toRefusal(err, dir)
		}
	}

	return c, nil
}

// openRoot opens a directory. It fails if dir is a symlink.
func openRoot(dir string) (*os.Root, error) {
	named, err := os.Lstat(dir)
	if err != nil {
		return nil, err
	}

	notDir := &fs.PathError{Op: "open", Path: dir, Err: syscall.ENOTDIR}
	if !named.IsDir() {
		return nil, notDir
	}

	// If a FIFO has replaced the directory, OpenRoot would block. With the suffix "/." it fails
	// instead.
	root, err := os.OpenRoot(dir + "/.")
	if err != nil {
		return nil, err
	}

	if opened, err := root.Stat("."); err != nil || !os.SameFile(named, opened) {
		root.Close()
		return nil, notDir
	}

	return root, nil
}

// Close closes the directories.
func (c *Confined) Close() {
	for _, r := range c.roots {
		r.root.Close()
	}
}

func (c *Confined) rootFor(op, name string) (*os.Root, string, error) {
	for _, r := range c.roots {
		if name == r.dir {
			return r.root, ".", nil
		}
		if rest, ok := strings.CutPrefix(name, r.dir+"/"); ok {
			if rest = strings.TrimLeft(rest, "/"); rest == "" {
				rest = "."
			}
			return r.root, rest, nil
		}
	}

	return nil, "", &fs.PathError{Op: op, Path: name, Err: fs.ErrPermission}
}

func (c *Confined) Lstat(name string) (fs.FileInfo, error) {
	r, rel, err := c.rootFor("lstat", name)
	if err != nil {
		return nil, err
	}
	return r.Lstat(rel)
}

func (c *Confined) Stat(name string) (fs.FileInfo, error) {
	r, rel, err := c.rootFor("stat", name)
	if err != nil {
		return nil, err
	}
	return r.Stat(rel)
}

func (c *Confined) OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	r, rel, err := c.rootFor("open", name)
	if err != nil {
		return nil, err
	}
	return r.OpenFile(rel, flag, perm)
}

func (c *Confined) Readlink(name string) (string, error) {
	r, rel, err := c.rootFor("readlink", name)
	if err != nil {
		return "", err
	}
	return r.Readlink(rel)
}

func (c *Confined) Remove(name string) error {
	r, rel, err := c.rootFor("remove", name)
	if err != nil {
		return err
	}
	return r.Remove(rel)
}

func (c *Confined) Link(from, to string) error {
	return c.inSameRoot("link", from, to, (*os.Root).Link)
}

func (c *Confined) Rename(from, to string) error {
	return c.inSameRoot("rename", from, to, (*os.Root).Rename)
}

func (c *Confined) inSameRoot(op, from, to string, do func(r *os.Root, from, to string) error) error {
	a, relFrom, err := c.rootFor(op, from)
	if err != nil {
		return err
	}

	b, relTo, err := c.rootFor(op, to)
	if err != nil {
		return err
	}
	if a != b {
		return &os.LinkError{Op: op, Old: from, New: to, Err: syscall.EXDEV}
	}

	return do(a, relFrom, relTo)
}

// WithTree returns a Files that can access only the given tree. Relative paths start at home. The
// returned Files shares its locks with f.
func (f *Files) WithTree(tree Tree, home string) *Files {
	return &Files{Tree: tree, Home: home, Umask: f.Umask, lockOwner: f}
}

func (c *Confined) Mkdir(name string, perm fs.FileMode) error {
	r, rel, err := c.rootFor("mkdir", name)
	if err != nil {
		return err
	}
	return r.Mkdir(rel, perm)
}
