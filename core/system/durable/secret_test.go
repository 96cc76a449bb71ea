package durable

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestMountedSecretCanBeRead(t *testing.T) {
	link := filepath.Join(t.TempDir(), "token")
	if err := errors.Join(os.WriteFile(link+".data", []byte("x"), 0o600), os.Symlink("token.data", link)); err != nil {
		t.Fatal(err)
	}

	for mode, want := range map[os.FileMode]bool{0o600: true, 0o440: os.Geteuid() == 0, 0o660: false, 0o444: false} {
		if err := os.Chmod(link, mode); err != nil {
			t.Fatal(err)
		}
		if _, err := ReadUserSecretFile(link, 1); (err == nil) != want {
			t.Errorf("mode %04o: %v", mode, err)
		}
	}
}
