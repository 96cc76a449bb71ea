package datadir

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// makePrivate takes access to a new data directory away from other accounts. Only root could do this for a mounted volume
// that belongs to root. Such a volume is accepted if only its group can write to it, because each file has its own mode.
func makePrivate(dir string) error {
	st, err := os.Stat(dir)
	if err != nil || st.Mode().Perm()&0o077 == 0 {
		return err
	}
	err = os.Chmod(dir, 0o700)
	owner, ok := st.Sys().(*syscall.Stat_t)
	isRootsVolume := ok && owner.Uid == 0 && st.Mode().Perm()&0o002 == 0
	if err == nil || isRootsVolume {
		return nil
	}
	return fmt.Errorf("cannot restrict access to %s: %w", dir, err)
}

// UndoFSGroupPermissions makes the plane's files private again after Kubernetes has mounted a volume with fsGroup. At each mount,
// the kubelet lets that group read and write every file, and gives every directory the mode g+rwxs.
//
// It changes only files that have exactly these marks and belong to this account. A secret that is readable for any other
// reason is still refused. It ignores errors, because the reader of a file reports a wrong mode.
func UndoFSGroupPermissions(dir string) {
	const marked = fs.ModeSetgid | 0o070
	st, err := os.Stat(dir)
	if err != nil || st.Mode()&marked != marked {
		return
	}

	volume, ok := st.Sys().(*syscall.Stat_t)
	if !ok {
		return
	}

	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.Type().IsRegular() {
			removeGroupAccess(filepath.Join(dir, e.Name()), volume.Gid)
		}
	}
}

func removeGroupAccess(path string, group uint32) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return
	}
	defer f.Close()

	st, err := f.Stat()
	if err != nil {
		return
	}

	owner, ok := st.Sys().(*syscall.Stat_t)
	isOwnFileInGroup := ok && int(owner.Uid) == os.Geteuid() && owner.Gid == group
	if isOwnFileInGroup && st.Mode().Perm()&0o067 == 0o060 {
		f.Chmod(st.Mode().Perm() &^ 0o070)
	}
}
