//go:build integration && linux

package lab

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The test calls only the check, never the ioctl that it protects.
func TestPowerCutRefusesDirectoryWithoutItsImage(t *testing.T) {
	m := image{file: filepath.Join(t.TempDir(), "disk.ext4"), mount: t.TempDir()}
	dir, err := os.Open(m.mount)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	if err := m.requireOwn(dir); err == nil || !strings.Contains(err.Error(), "loop device") {
		t.Errorf("want an error that names the loop device, got %v", err)
	}
}
