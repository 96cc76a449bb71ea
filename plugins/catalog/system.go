package catalog

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"fleet.example/fleet/plugins/catalog/lock"
)

// SystemDir has the vendors' plugins that root has installed for all users of this computer.
const SystemDir = "/usr/lib/fleet/plugins"

// vendorsLock is the name of the lock file for these plugins. It is in their directory and applies only
// there. It is separate from plugins.lock, which an upgrade of fleet replaces.
const vendorsLock = "vendors.lock"

// ForSystem returns the catalog whose Install and Remove work for all users. dir is usually SystemDir.
// The catalog needs no home directory, because the scripts of a package can run without one.
func ForSystem(executable, dir string) *Catalog {
	return &Catalog{Dirs: []Dir{besideExecutable(executable), {Path: dir, Source: "system", Own: true}},
		InstallDir: dir, PersonLock: filepath.Join(dir, vendorsLock), public: true}
}

// withSystem adds the plugins that root has locked in a directory to the person's lock.
func withSystem(person lock.Lock, dir string) (lock.Lock, error) {
	system, err := readOurLock(filepath.Join(dir, vendorsLock))
	for _, e := range system.Plugins {
		person = person.With(e)
	}
	return person, err
}

// readOurLock reads a lock file that only this account and root can change.
func readOurLock(path string) (lock.Lock, error) {
	if err := onlyOurs(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return lock.Lock{}, err
	}
	return lock.Read(path)
}

// makeDir creates a directory and its parents. In a catalog for all users, everybody can read the new
// directories, whatever the umask is.
func (c *Catalog) makeDir(dir string) error {
	if _, err := os.Stat(dir); !c.public || !errors.Is(err, fs.ErrNotExist) {
		return os.MkdirAll(dir, 0o700)
	}
	if err := c.makeDir(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return os.Chmod(dir, 0o755)
}
