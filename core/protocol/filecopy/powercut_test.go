package filecopy

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/system/durable"
)

func TestCopyIsFlushed(t *testing.T) {
	const backup = maxSmallTree*flushCostBytes + 1<<20
	for _, c := range []struct {
		name, source  string
		files         int // in the tree's subdirectory
		unwritten     int64
		areLeftOver   bool // an interrupted copy has written the files
		flushesOthers bool
	}{
		{name: "file", source: "sub/0", files: 1},
		{name: "skipped file", source: "sub/0", files: 1, areLeftOver: true},
		{name: "small tree", files: maxSmallTree - 1, unwritten: backup},
		{name: "skipped tree", files: 3, unwritten: backup, areLeftOver: true},
		{name: "large tree", files: maxSmallTree, unwritten: backup, flushesOthers: true},
		{name: "own data does not count", files: 3, unwritten: 4 * flushCostBytes, flushesOthers: true},
		{name: "skipped data is not subtracted", files: 3, unwritten: 4 * flushCostBytes, areLeftOver: true},
		{name: "little other data", files: 30, unwritten: 8 << 20, flushesOthers: true},
		{name: "idle disk", files: 3, flushesOthers: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			flushtest.Run(t, func(disk *flushtest.Disk) {
				from, root := t.TempDir(), disk.Watch(t.TempDir())
				to := root + "/copy"
				write(t, root+"/backup", "other data", 0o600)
				for i := range c.files {
					name := fmt.Sprint("sub/", i)
					writeDated(t, from+"/"+name)
					if c.areLeftOver {
						writeDated(t, filepath.Join(to, strings.TrimPrefix(name, c.source)))
					}
				}

				o := attempt{from: filepath.Join(from, c.source), to: root, base: "copy", again: c.areLeftOver, unwritten: c.unwritten}.run(t)
				if err := errors.Join(o.sent, o.received); err != nil || (o.result.KeptBytes > 0) != c.areLeftOver {
					t.Fatalf("got %+v, %v", o.result, err)
				}

				disk.Require(to)
				if got := disk.Check(root+"/backup") == nil; got != c.flushesOthers {
					t.Errorf("flushed another program's file: got %t, want %t", got, c.flushesOthers)
				}
			})
		})
	}
}

// writeDated creates a file and its parents. Its content and time are always the same.
func writeDated(t *testing.T, path string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	write(t, path, "content", 0o600)
	if err := os.Chtimes(path, time.Time{}, time.Unix(1e9, 0)); err != nil {
		t.Fatal(err)
	}
}

func TestFileMovedBeforeFlushIsFlushed(t *testing.T) {
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		consume := ReceiveOptions{OnWritten: func(path string) { os.Rename(path, dir+"/moved") }}
		if _, _, err := (frames{}).small(0, "", "new").over().received(t, dir, "file", consume); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir + "/moved")
	})
}

func TestInterruptedCopyHasFlushedReplacedFiles(t *testing.T) {
	for name, inPlace := range map[string]bool{"renamed": false, "in place": true} {
		t.Run(name, func(t *testing.T) {
			flushtest.Run(t, func(disk *flushtest.Disk) {
				dir := t.TempDir()
				write(t, dir+"/file", "old", 0o600)
				disk.Watch(dir)

				_, _, err := frames{}.small(0, "", "new").received(t, dir+"/file", "file", ReceiveOptions{InPlace: inPlace})
				if content, _ := os.ReadFile(dir + "/file"); err == nil || string(content) != "new" {
					t.Fatalf("got %q and error %v, want the new content and an interrupted copy", content, err)
				}

				// The kernel may write the directory at any time.
				if err := durable.SyncDir(dir); err != nil {
					t.Fatal(err)
				}
				disk.Require(dir + "/file")
			})
		})
	}
}
