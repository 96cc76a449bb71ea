package filecopy

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/system/durable"
)

func TestCopyIsFlushed(t *testing.T) {
	for name, source := range map[string]string{"file": "file", "tree": "."} {
		t.Run(name, func(t *testing.T) {
			flushtest.Run(t, func(disk *flushtest.Disk) {
				from := t.TempDir()
				write(t, from+"/file", "content", 0o600)

				to := filepath.Join(disk.Watch(t.TempDir()), name)
				o := attempt{from: filepath.Join(from, source), to: to, base: name}.run(t)
				if err := errors.Join(o.sent, o.received); err != nil {
					t.Fatal(err)
				}
				disk.Require(to)
			})
		})
	}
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
