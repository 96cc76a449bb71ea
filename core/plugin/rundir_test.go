package plugin

import (
	"os"
	"path/filepath"
	"sync"
	"testing"
)

// TestSweepKeepsNewDirectories calls newLockedRunDir concurrently. newLockedRunDir also removes the
// directories of dead host processes, but must keep one that another goroutine just created.
func TestSweepKeepsNewDirectories(t *testing.T) { // R41
	base, err := os.MkdirTemp("/tmp", "fpr")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(base) })

	c := &Catalog{SocketBaseDir: base}
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 200 {
				d, err := c.newLockedRunDir()
				if err != nil {
					t.Error(err)
					return
				}
				if _, err := os.Stat(d.path); err != nil {
					t.Error("removed while in use:", err)
				}
				if err := d.remove(); err != nil {
					t.Error(err)
				}
			}
		})
	}

	wg.Wait()
}

// Plugins must be able to start even if another account has already created the base directory in /tmp.
func TestTakenBaseDoesNotStopPlugins(t *testing.T) {
	base := "/usr" // belongs to root
	if os.Geteuid() == 0 {
		var err error
		if base, err = os.MkdirTemp("/tmp", "fpr"); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { os.Remove(base) })
		if err := os.Chown(base, 1, 1); err != nil {
			t.Fatal(err)
		}
	}

	d, err := (&Catalog{SocketBaseDir: base}).newLockedRunDir()
	if err != nil {
		t.Fatal(err)
	}
	if filepath.Dir(d.path) != "/tmp" {
		t.Errorf("the sockets are in %s", d.path)
	}

	if err := d.remove(); err != nil {
		t.Error(err)
	}
	if _, err := os.Lstat(d.path); err == nil {
		t.Errorf("%s is left", d.path)
	}
}
