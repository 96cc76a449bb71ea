package plugin

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"fleet.example/fleet/core/system/filelock"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/plugins/sdk"
)

// maxSocketBaseLen limits the path length of Catalog.SocketBaseDir, in bytes. Socket paths under that directory must fit in
// sun_path, which holds 103 bytes on darwin.
const maxSocketBaseLen = 40

// runDir is the directory for the sockets of one running plugin. The host process holds a
// lock on the file runLockName in this directory. If the file is not locked, the host process
// has died.
type runDir struct {
	path     string
	lockFile *os.File
}

const runLockName = "host"

// newLockedRunDir creates a directory for the sockets of one plugin. It also removes the
// directories that dead host processes have left behind.
func (c *Catalog) newLockedRunDir() (*runDir, error) {
	path, err := c.sweepAndMakeRunDir()
	if errors.Is(err, fs.ErrNotExist) { // another process has just removed the empty base directory
		path, err = c.sweepAndMakeRunDir()
	}
	if err != nil {
		return nil, fmt.Errorf("cannot create a directory for the plugin's sockets: %w", err)
	}

	// Lock the file under a temporary name, and then rename it to runLockName. If it were created as runLockName, another
	// process could find it not yet locked and remove the directory.
	making := filepath.Join(path, runLockName+".new")
	f, err := os.OpenFile(making, os.O_CREATE|os.O_RDWR, 0o600)
	if err == nil {
		if err = filelock.TryLock(f); err == nil {
			err = os.Rename(making, filepath.Join(path, runLockName))
		}
		if err != nil {
			f.Close()
		}
	}
	if err != nil {
		rmtree.Remove(path)
		return nil, fmt.Errorf("cannot lock %s: %w", path, err)
	}

	return &runDir{path: path, lockFile: f}, nil
}

func (c *Catalog) sweepAndMakeRunDir() (string, error) {
	base, err := c.ensureSocketBaseDir()
	if errors.Is(err, errOtherOwner) {
		// Another account created the base directory first. Fall back to a run directory directly in /tmp,
		// which remove() cleans up as usual.
		return os.MkdirTemp("/tmp", sdk.RunDirPrefix)
	}
	if err != nil {
		return "", err
	}
	removeOrphanedRunDirs(base)
	return os.MkdirTemp(base, sdk.RunDirPrefix)
}

func (d *runDir) remove() error {
	return errors.Join(rmtree.Remove(d.path), d.lockFile.Close())
}

// FitsSocketBaseLimit reports whether a path is short enough for Catalog.SocketBaseDir.
func FitsSocketBaseLimit(dir string) bool { return dir != "" && len(dir) <= maxSocketBaseLen }

// ensureSocketBaseDir returns a private base directory with a short path, and creates it if
// necessary.
func (c *Catalog) ensureSocketBaseDir() (string, error) {
	base := c.SocketBaseDir
	if !FitsSocketBaseLimit(base) {
		base = filepath.Join("/tmp", "fleet-"+strconv.Itoa(os.Geteuid()))
	}

	if err := os.Mkdir(base, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	if err := checkOwnedBySelf(base); err != nil {
		return "", err
	}

	st, err := os.Lstat(base)
	if err != nil {
		return "", err
	}
	if !st.IsDir() || st.Mode().Perm()&0o077 != 0 {
		return "", fmt.Errorf("%s is not a private directory", base)
	}

	return base, nil
}

// errOtherOwner means that a directory belongs to another account.
var errOtherOwner = errors.New("belongs to another account")

// checkOwnedBySelf returns an error if the directory does not belong to this account. Unlike
// checkPathTamperProof, it does not accept root as the owner.
func checkOwnedBySelf(dir string) error {
	st, err := os.Lstat(dir)
	if err != nil {
		return err
	}
	if sys, ok := st.Sys().(*syscall.Stat_t); !ok || sys.Uid != uint32(os.Geteuid()) {
		return fmt.Errorf("%s %w", dir, errOtherOwner)
	}
	return nil
}

// removeOrphanedRunDirs removes the run directories whose host process has died. It skips directories that have no lock
// file, because they are still being created.
func removeOrphanedRunDirs(base string) {
	entries, err := os.ReadDir(base)
	if err != nil {
		return // ignore the error: if base cannot be used, sweepAndMakeRunDir returns an error too
	}

	for _, e := range entries {
		if !e.IsDir() || !strings.HasPrefix(e.Name(), sdk.RunDirPrefix) {
			continue
		}

		dir := filepath.Join(base, e.Name())
		f, err := os.OpenFile(filepath.Join(dir, runLockName), os.O_RDWR, 0)
		if err != nil {
			continue
		}
		if filelock.TryLock(f) == nil {
			_ = rmtree.Remove(dir)
		}

		f.Close()
	}
}
