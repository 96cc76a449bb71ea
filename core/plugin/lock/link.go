package lock

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"fleet.example/fleet/plugins/sdk"
)

// LinkAndLockPlugins creates a symbolic link to dir/program for each plugin that this program contains, and writes
// dir/plugins.lock. It does not run the program, which may have been built for another system.
func LinkAndLockPlugins(dir, program string, plugins []sdk.Description) error {
	sum, err := hashFile(filepath.Join(dir, program))
	if err != nil {
		return fmt.Errorf("cannot hash the plugins: %w", err)
	}

	var l Lock
	for _, d := range plugins {
		name := d.FileName()
		if err := ensureSymlink(program, filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("cannot link %s: %w", name, err)
		}
		l = l.With(Entry{FileName: name, SHA256: sum, Description: d})
	}

	return Write(filepath.Join(dir, FileName), l)
}

// ensureSymlink makes path a symbolic link to target.
func ensureSymlink(target, path string) error {
	if to, err := os.Readlink(path); err == nil && to == target {
		return nil
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Symlink(target, path)
}

func hashFile(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	h := sha256.New()
	if _, err := io.Copy(h, f); err != nil {
		return "", err
	}
	return hex.EncodeToString(h.Sum(nil)), nil
}
