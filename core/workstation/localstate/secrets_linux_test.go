package localstate

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"fleet.example/fleet/core/system/durable"
)

func TestReadableInvitationNeedsReadOnlyMount(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "invite")
	if err := syscall.Mount("secrets", dir, "tmpfs", 0, "size=64k"); err != nil {
		t.Skipf("cannot mount a file system: %v", err)
	}
	defer syscall.Unmount(dir, 0)

	if err := errors.Join(os.WriteFile(file, []byte("text"), 0o600), os.Chmod(file, 0o444)); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadInvitation(file); !errors.Is(err, durable.ErrNotPrivate) {
		t.Errorf("on a writable mount: %v", err)
	}
	if err := syscall.Mount("", dir, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""); err != nil {
		t.Fatal(err)
	}

	if text, err := ReadInvitation(file); string(text) != "text" {
		t.Errorf("on a read-only mount: %v", err)
	}
}
