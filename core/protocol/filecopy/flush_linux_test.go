package filecopy

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestDelayedBlocksAreCountedPerDisk(t *testing.T) {
	sysfs := t.TempDir()
	err := errors.Join(os.MkdirAll(sysfs+"/dev/block", 0o700), os.MkdirAll(sysfs+"/fs/ext4/sda1", 0o700),
		os.Symlink("../../devices/sda/sda1", sysfs+"/dev/block/8:1"), os.Symlink("../../devices/sda/sda2", sysfs+"/dev/block/8:2"))
	if err != nil {
		t.Fatal(err)
	}
	write(t, sysfs+"/fs/ext4/sda1/delayed_allocation_blocks", "42\n", 0o600)

	for _, c := range []struct {
		name   string
		minor  uint32
		blocks int64
		ok     bool
	}{
		{"ext4", 1, 42, true},
		{"another file system", 2, 0, false},
		{"no block device", 3, 0, false},
	} {
		if blocks, ok := ext4DelayedBlocks(sysfs, unix.Mkdev(8, c.minor)); blocks != c.blocks || ok != c.ok {
			t.Errorf("%s: got %d, %t", c.name, blocks, ok)
		}
	}
}

func TestOtherDisksDoNotCountAsUnwritten(t *testing.T) {
	dir, err := os.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	write(t, dir.Name()+"/backup", "other data", 0o600)

	const noBlockDevice = 0
	if got := unwrittenBytes(fileSystemSet{noBlockDevice: dir}); got != 0 {
		t.Errorf("got %d bytes, want 0", got)
	}
}
