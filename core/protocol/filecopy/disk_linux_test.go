package filecopy

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
)

func TestFullDiskKeepsOldContentAndNoTemporaryFile(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, to mount a small disk")
	}

	dir := t.TempDir()
	if err := os.Mkdir(dir+"/disk", 0o700); err != nil {
		t.Fatal(err)
	}

	if err := unix.Mount("tree", dir+"/disk", "tmpfs", 0, "size=4m"); err != nil {
		t.Skipf("no mounts here: %v", err)
	}
	t.Cleanup(func() { unix.Unmount(dir+"/disk", unix.MNT_DETACH) })

	write(t, dir+"/disk/to", "old", 0o600)
	write(t, dir+"/from", string(make([]byte, 16<<20)), 0o600)
	o := attempt{from: dir + "/from", to: dir + "/disk/to", plain: true}.run(t)
	for _, err := range []error{o.sent, o.received} {
		if e, ok := errors.AsType[*wire.Refusal](err); !ok || e.Code != "disk_full" {
			t.Errorf("copy to a full disk: got %v, want disk_full", err)
		}
	}

	if b, _ := os.ReadFile(dir + "/disk/to"); string(b) != "old" {
		t.Errorf("destination: got %q, want its old content", b)
	}
	if left, _ := filepath.Glob(dir + "/disk/" + tempPrefix + "*"); len(left) > 0 {
		t.Errorf("%v are left", left)
	}
}
