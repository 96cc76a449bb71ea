// Package rmtree removes directory trees, and stops at mount points. fleet uses it in place of os.RemoveAll and `rm -r`,
// because a script may have mounted the machine's data below a directory that fleet removes.
//
// The invariant: a directory is entered only after rmdir(2) has refused it as not empty. For a mount point, the kernel
// answers EBUSY instead, also for a bind mount of the same file system, which no device number would reveal. Symbolic
// links are never followed. Only a mount that appears between the refusal and the next system call goes unnoticed.
//
// The package knows nothing about what the trees contain.
package rmtree

import (
	_ "embed" // for RemoveTreeShellFunc
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// RemoveTreeShellFunc defines the function `remove_tree PATH…` for a POSIX shell. It does what Remove does. If something stays, it
// returns 1, and the last line on standard error says why.
//
//go:embed rmtree.sh
var RemoveTreeShellFunc string

// SkippedMountsError says that a tree was removed except for its mount points and the directories above them.
type SkippedMountsError struct {
	Points []string // sorted, and never empty
}

// maxListedMounts is how many mount points the text of a SkippedMountsError names.
const maxListedMounts = 5

func (e *SkippedMountsError) Error() string {
	if len(e.Points) == 1 {
		return e.Points[0] + " is a mount point and was left in place with its contents"
	}
	names := strings.Join(e.Points[:min(len(e.Points), maxListedMounts)], ", ")
	if more := len(e.Points) - maxListedMounts; more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	return names + " are mount points and were left in place with their contents"
}

// Remove removes `path` and everything below it, also from directories that their owner has made read-only, such as
// those of Go's module cache. It removes as much as it can. A missing path is no error. If it has left mount points, of
// which `path` itself can be one, the error is a *SkippedMountsError. Otherwise it is the first failure.
func Remove(path string) error {
	if path == "" {
		return nil
	}
	r := removal{makeWritable: true}
	r.remove(unix.AT_FDCWD, withoutFinalSlash(path), path)
	return r.result()
}

// RemoveIn is like Remove for the entry `name` of an open directory, but it respects read-only directories, as `rm -r`
// does. Errors call the entry `path`.
func RemoveIn(dir *os.File, name, path string) error {
	var r removal
	r.remove(int(dir.Fd()), name, path)
	return r.result()
}

// withoutFinalSlash keeps the kernel from following a symbolic link at the end of a path.
func withoutFinalSlash(path string) string {
	return path[:1] + strings.TrimRight(path[1:], "/")
}

// removal collects what one call has left.
type removal struct {
	makeWritable  bool
	skippedMounts []string
	firstErr      error
}

func (r *removal) result() error {
	if len(r.skippedMounts) == 0 {
		return r.firstErr
	}
	slices.Sort(r.skippedMounts)
	return &SkippedMountsError{Points: r.skippedMounts}
}

// remove removes the entry `name` of the directory `parent`.
func (r *removal) remove(parent int, name, path string) {
	err := unlinkOrRmdir(parent, name)
	if err == unix.ENOTEMPTY || err == unix.EEXIST { // POSIX allows both
		err = r.removeEntries(parent, name, path)
		if err == nil {
			err = unlinkOrRmdir(parent, name)
		}
	}

	switch {
	case err == nil || errors.Is(err, fs.ErrNotExist):
	case err == unix.EBUSY && !strings.HasPrefix(name, ".nfs"): // NFS gives this name to a removed file that is still open
		r.skippedMounts = append(r.skippedMounts, path)
	case r.firstErr == nil:
		r.firstErr = &fs.PathError{Op: "remove", Path: path, Err: err}
	}
}

// removeEntries removes the entries of a directory that is no mount point.
func (r *removal) removeEntries(parent int, name, path string) error {
	fd, err := openDir(parent, name)
	if err == unix.EACCES && r.makeWritable {
		unix.Fchmodat(parent, name, 0o700, 0) // if this fails, the next call reports it
		fd, err = openDir(parent, name)
	}
	if err != nil {
		return err
	}

	dir := os.NewFile(uintptr(fd), path)
	defer dir.Close()

	if info, err := dir.Stat(); r.makeWritable && err == nil && info.Mode()&0o700 != 0o700 {
		dir.Chmod(info.Mode() | 0o700) // if this fails, the removal of an entry reports it
	}

	names, err := dir.Readdirnames(-1)
	for _, entry := range names {
		r.remove(fd, entry, filepath.Join(path, entry))
	}

	return err
}

// unlinkOrRmdir removes a file or an empty directory.
func unlinkOrRmdir(parent int, name string) error {
	asFile := retryOnEINTR(func() error { return unix.Unlinkat(parent, name, 0) })
	if asFile == nil || asFile == unix.ENOENT {
		return asFile
	}
	asDir := retryOnEINTR(func() error { return unix.Unlinkat(parent, name, unix.AT_REMOVEDIR) })
	if asDir == unix.ENOTDIR {
		return asFile
	}
	return asDir
}

func openDir(parent int, name string) (fd int, err error) {
	err = retryOnEINTR(func() error {
		fd, err = unix.Openat(parent, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		return err
	})
	return fd, err
}

func retryOnEINTR(call func() error) error {
	for {
		if err := call(); err != unix.EINTR {
			return err
		}
	}
}
