package diskspace

import (
	"math"
	"testing"

	"golang.org/x/sys/unix"
)

func TestFileSystemsAreMeasuredInTheirOwnUnits(t *testing.T) {
	for _, c := range []struct {
		name                string
		stat                unix.Statfs_t
		fewBytes, fewInodes bool
	}{
		{"ext4", unix.Statfs_t{Bsize: 4096, Frsize: 4096, Blocks: 1e6, Bavail: 256, Files: 1e4, Ffree: 2000}, false, false},
		{"full ext4", unix.Statfs_t{Bsize: 4096, Frsize: 4096, Blocks: 1e6, Bavail: 255, Files: 1e4, Ffree: 1999}, true, true},
		{"virtiofs", unix.Statfs_t{Bsize: 1 << 20, Frsize: 4096, Blocks: 1e6, Bavail: 255}, true, false},
		{"no fragment size", unix.Statfs_t{Bsize: 4096, Blocks: 1e6, Bavail: 256}, false, false},
		{"no limits", unix.Statfs_t{Bsize: 4096}, false, false},
		{"largefile with few files", unix.Statfs_t{Frsize: 4096, Blocks: 1e5, Bavail: 1e4, Files: 400, Ffree: 350}, false, false},
		{"huge", unix.Statfs_t{Frsize: 4096, Blocks: 1e10, Bavail: 1e6, Files: 1e9, Ffree: 200_000}, false, false},
		{"unlimited", unix.Statfs_t{Frsize: 4096, Blocks: math.MaxUint64, Bavail: math.MaxUint64, Files: 9, Ffree: math.MaxUint64}, false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if d := fromStat(&c.stat); d.FreeBytesBelow(1<<20) != c.fewBytes || d.IsLowOnInodes() != c.fewInodes {
				t.Errorf("got %+v, want few bytes %t and few inodes %t", d, c.fewBytes, c.fewInodes)
			}
		})
	}
}
