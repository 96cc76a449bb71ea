package localstate

import (
	"os"
	"path/filepath"
	"testing"
)

func TestCacheIsPrivateAndOwned(t *testing.T) {
	home := t.TempDir()
	d := Dirs{UID: os.Getuid(), Getenv: func(k string) string {
		if k == "HOME" {
			return home
		}
		return ""
	}}

	dir, err := d.Cache()
	if err != nil || dir != filepath.Join(home, ".cache", "fleet") {
		t.Fatalf("Cache: got dir %v, error %v; want ~/.cache/fleet", dir, err)
	}

	if st, err := os.Stat(dir); err != nil || st.Mode().Perm() != 0o700 {
		t.Fatalf("os.Stat(dir): got %v, error %v; want mode 0700 and no error", st, err)
	}
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if dir, err := d.Cache(); err == nil {
		t.Errorf("Cache returned %s, which other accounts can open", dir)
	}

	// HOME belongs to another user, as after sudo, so Cache creates nothing there.
	home = t.TempDir()
	d.UID++
	if dir, err := d.Cache(); err == nil {
		t.Errorf("Cache: got %v, want an error", dir)
	}

	if entries, err := os.ReadDir(home); err != nil || len(entries) != 0 {
		t.Errorf("os.ReadDir(home): got entries %v, error %v; want no entries and no error", entries, err)
	}
}
