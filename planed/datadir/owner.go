package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// PrepareChownOfNewFiles ensures that files created by the root user belong to the data directory's owner, because planed
// runs as that account and must read them. Call PrepareChownOfNewFiles before running a command, and call the returned
// function afterwards. Files that belonged to root before the command are left alone.
func PrepareChownOfNewFiles(dir string) (after func() error) {
	nothing := func() error { return nil }
	st, err := os.Stat(dir)
	if os.Geteuid() != 0 || dir == "" || err != nil {
		return nothing
	}

	owner, ok := st.Sys().(*syscall.Stat_t)
	if !ok || owner.Uid == 0 {
		return nothing
	}

	before := rootOwnedFiles(dir)
	return func() error {
		var errs []error
		for name, st := range rootOwnedFiles(dir) {
			if old, ok := before[name]; !ok || !os.SameFile(old, st) {
				errs = append(errs, chownRootFile(filepath.Join(dir, name), int(owner.Uid), int(owner.Gid)))
			}
		}
		return errors.Join(errs...)
	}
}

// rootOwnedFiles returns the regular files in dir that belong to root.
func rootOwnedFiles(dir string) map[string]fs.FileInfo {
	entries, _ := os.ReadDir(dir)
	files := map[string]fs.FileInfo{}
	for _, e := range entries {
		if st, err := e.Info(); err == nil && isRootOwnedSingleLink(st) {
			files[e.Name()] = st
		}
	}
	return files
}

// isRootOwnedSingleLink reports whether a regular file belongs to root and has no other hard link. Without the link check, the
// directory's owner could hard-link a system file into the directory and trick PrepareChownOfNewFiles into handing it over.
func isRootOwnedSingleLink(st fs.FileInfo) bool {
	sys, ok := st.Sys().(*syscall.Stat_t)
	if !ok {
		return false
	}
	return st.Mode().IsRegular() && sys.Uid == 0 && sys.Nlink == 1
}

func chownRootFile(path string, uid, gid int) error {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if st, err := f.Stat(); err != nil || !isRootOwnedSingleLink(st) { // check again: the file may have been replaced since rootOwnedFiles saw it
		return err
	}
	return f.Chown(uid, gid)
}

// RunAsDirOwner switches to the account that owns dir, if the process runs as root. Unlike PrepareChownOfNewFiles, it leaves
// no root-owned files behind if the process is killed. The process also gets the same access to files and
// databases as the plane.
func RunAsDirOwner(dir string) error {
	st, err := os.Stat(dir)
	if os.Geteuid() != 0 || err != nil {
		return nil
	}

	owner, ok := st.Sys().(*syscall.Stat_t)
	if !ok || owner.Uid == 0 {
		return nil
	}

	if err := dropPrivileges(int(owner.Uid), int(owner.Gid)); err != nil {
		return fmt.Errorf("cannot act as the owner of %s: %w", dir, err)
	}

	return nil
}

// dropPrivileges changes the user last, because only root can change the groups.
func dropPrivileges(uid, gid int) error {
	if err := syscall.Setgroups(nil); err != nil {
		return err
	}
	if err := syscall.Setgid(gid); err != nil {
		return err
	}
	return syscall.Setuid(uid)
}
