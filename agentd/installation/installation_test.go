package installation

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestPrivateDirectoryExcludesOtherAccounts(t *testing.T) { // R29
	dir, link := t.TempDir(), filepath.Join(t.TempDir(), "link")
	for _, mode := range []os.FileMode{0o750, 0o705, 0o700} {
		if err := errors.Join(os.Chmod(dir, mode), CheckPrivate(dir)); (err == nil) != (mode == 0o700) {
			t.Errorf("mode %o: got %v", mode, err)
		}
	}

	if err := os.Symlink(dir, link); err != nil || CheckPrivate(link) == nil {
		t.Errorf("a symlink is accepted, or was not created: %v", err)
	}
	if os.Getuid() == 0 && os.Chown(dir, 1, -1) == nil && CheckPrivate(dir) == nil {
		t.Error("another account's directory is accepted")
	}
}
