package plugin

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"fleet.example/fleet/core/plugin/lock"
)

// SystemDir holds the vendor plugins that root has installed for all users.
const SystemDir = "/usr/lib/fleet/plugins"

// vendorsLock is the name of the lock file that lists the vendor plugins in a system-wide directory. They cannot
// be listed in plugins.lock, which every fleet upgrade replaces.
const vendorsLock = "vendors.lock"

// SystemWideCatalog returns a catalog that installs and removes plugins for all users. dir is usually SystemDir. The
// catalog needs no home directory, because package manager scripts may run without one.
func SystemWideCatalog(executable, dir string) *Catalog {
	return &Catalog{SearchDirs: []SearchDir{executableSearchDir(executable), {Path: dir, OriginLabel: "system", IsBundled: true}},
		InstallDir: dir, VendorLockFile: filepath.Join(dir, vendorsLock), isSystemWide: true}
}

// mergeSystemLock returns the person's lock plus the entries of the vendors.lock file in dir.
func mergeSystemLock(person lock.Lock, dir string) (lock.Lock, error) {
	system, err := readTrustedLock(filepath.Join(dir, vendorsLock))
	for _, e := range system.Plugins {
		person = person.With(e)
	}
	return person, err
}

// readTrustedLock reads a lock file. It fails if anyone other than this account or root can change the file.
func readTrustedLock(path string) (lock.Lock, error) {
	if err := checkPathTamperProof(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return lock.Lock{}, err
	}
	return lock.Read(path)
}

// makeInstallDir creates a directory and its parents. For a system-wide catalog, it makes them world-readable
// regardless of the umask.
func (c *Catalog) makeInstallDir(dir string) error {
	if _, err := os.Stat(dir); !c.isSystemWide || !errors.Is(err, fs.ErrNotExist) {
		return os.MkdirAll(dir, 0o700)
	}
	if err := c.makeInstallDir(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return os.Chmod(dir, 0o755)
}
