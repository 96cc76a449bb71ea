package plugin

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestCopiesAndSocketsRequirePrivateDirectory(t *testing.T) { // R40
	dir, err := os.MkdirTemp("/tmp", "pd") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	for mode, want := range map[os.FileMode]bool{0o700: true, 0o750: false, 0o705: false} {
		if err := os.Chmod(dir, mode); err != nil {
			t.Fatal(err)
		}
		c := &Catalog{VerifiedCopyDir: dir, SocketBaseDir: dir}
		if _, err := c.ensureSocketBaseDir(); (err == nil) != want || c.ensurePrivateCacheDir() != want {
			t.Errorf("mode %o: got error %v, keeps copies %t; want usable %t", mode, err, c.ensurePrivateCacheDir(), want)
		}
	}
}

func TestKeptCopyIsHashedAgain(t *testing.T) { // R40
	for content, want := range map[string]bool{"locked": true, "replaced after the first hash": false} {
		f := Candidate{Path: filepath.Join(t.TempDir(), "plugin")}
		f.LockEntry.SHA256 = fmt.Sprintf("%x", sha256.Sum256([]byte("locked")))
		if err := os.WriteFile(f.Path, []byte(content), 0o700); err != nil {
			t.Fatal(err)
		}
		c := &Catalog{VerifiedCopyDir: t.TempDir()}
		if img, err := c.ensureCachedCopy(f); (img != nil) != want {
			t.Errorf("%s: got image %v, error %v", content, img, err)
		}
	}
}
