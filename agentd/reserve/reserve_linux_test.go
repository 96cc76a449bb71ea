package reserve

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// disk is a small file system with a reserve.
type disk struct {
	*testing.T
	dir   string
	files int
}

func newDisk(t *testing.T, largest int64) *disk {
	d := &disk{T: t, dir: t.TempDir()}
	if err := unix.Mount("test", d.dir, "tmpfs", 0, "size=20m,nr_inodes=400"); err != nil {
		t.Skip("cannot mount a tmpfs:", err)
	}
	t.Cleanup(func() { unix.Unmount(d.dir, unix.MNT_DETACH) })
	d.must(Fill(d.dir, largest))
	return d
}

func (d *disk) must(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

// exhaust takes every free block and every free inode.
func (d *disk) exhaust() {
	log, err := os.OpenFile(filepath.Join(d.dir, "log"), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	d.must(err)
	defer log.Close()
	for block := make([]byte, 4096); err == nil; {
		_, err = log.Write(block)
	}
	for os.WriteFile(filepath.Join(d.dir, fmt.Sprint("empty", d.files)), nil, 0o600) == nil {
		d.files++
	}
}

func (d *disk) writes(content []byte) {
	d.Helper()
	file := filepath.Join(d.dir, "journal")
	d.must(WriteFile(file, content))
	if got, err := durable.ReadPrivate(file, 8<<20); err != nil || !bytes.Equal(got, content) {
		d.Fatalf("the file has %d bytes, want %d: %v", len(got), len(content), err)
	}
}

func (d *disk) slots() int {
	entries, err := os.ReadDir(filepath.Join(d.dir, agentpath.DiskReserveDir))
	d.must(err)
	return len(entries)
}

func TestEachSlotTakesOneWriteOnFullDisk(t *testing.T) { // R43
	d := newDisk(t, 0)
	if d.writes([]byte("with room")); d.slots() != minSlots {
		t.Fatalf("a disk with room has used the reserve: %d slots are left", d.slots())
	}

	for i := range minSlots {
		d.exhaust()
		d.writes(fmt.Append(nil, "version ", i))
	}

	d.exhaust()
	if err := WriteFile(filepath.Join(d.dir, "journal"), []byte("lost")); !wire.IsDiskFull(err) {
		t.Errorf("want a full disk, got %v", err)
	}

	if got, _ := os.ReadFile(filepath.Join(d.dir, "journal")); string(got) != fmt.Sprint("version ", minSlots-1) {
		t.Errorf("the failed write has left %q", got)
	}
}

func TestReserveGrowsWithLargestFile(t *testing.T) { // R43
	const size = 2 << 20
	d := newDisk(t, size)
	d.exhaust()
	d.writes(bytes.Repeat([]byte("x"), size))
}

func TestRetryFreesInode(t *testing.T) { // R43
	d := newDisk(t, 0)
	d.exhaust()
	d.must(RetryFreeingSlots(d.dir, func() error { return os.WriteFile(filepath.Join(d.dir, "lock"), nil, 0o600) }))
}

func TestFillWaitsForRoom(t *testing.T) {
	d := newDisk(t, 0)
	d.exhaust()
	d.writes([]byte("repair"))
	d.must(os.Truncate(filepath.Join(d.dir, "log"), 15<<20))
	for i := range d.files {
		d.must(os.Remove(filepath.Join(d.dir, fmt.Sprint("empty", i))))
	}

	if d.must(Fill(d.dir, 0)); d.slots() != minSlots-1 {
		t.Errorf("a disk with little room has %d slots", d.slots())
	}

	d.must(os.Remove(filepath.Join(d.dir, "log")))
	d.must(os.WriteFile(filepath.Join(d.dir, agentpath.DiskReserveDir, "used-before-a-crash"), nil, 0o600))
	if d.must(Fill(d.dir, 0)); d.slots() != minSlots {
		t.Errorf("a disk with room has %d slots", d.slots())
	}
}
