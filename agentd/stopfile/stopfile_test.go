package stopfile

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"fleet.example/fleet/core/system/agentpath"
)

func TestTemporaryLatchMovesToRepairedDisk(t *testing.T) { // R29
	d := agentpath.Dirs{Data: filepath.Join(t.TempDir(), "data"), Runtime: filepath.Join(t.TempDir(), "run")}
	l := StopLatch(d)
	expect := func(when string, err error, present, temporary bool) {
		t.Helper()
		if l.PersistFromFallback(); err != nil || l.IsSet() != present || l.Temporary() != temporary {
			t.Errorf("%s: present %v, temporary %v, error %v", when, l.IsSet(), l.Temporary(), err)
		}
	}

	if l.Set() == nil {
		t.Error("Set succeeds without any directory")
	}

	expect("at first", os.Mkdir(d.Runtime, 0o700), false, false)
	expect("without a data directory", l.Set(), true, true)
	expect("after the repair", os.Mkdir(d.Data, 0o700), true, false)
	expect("after a reboot", os.RemoveAll(d.Runtime), true, false)
	expect("after a start", l.Clear(), false, false)
}

// On a host without systemd, another account can create the fallback directory before agentd does. A latch there must
// not count if other accounts can write to the directory.
func TestLatchInOpenFallbackDirectoryDoesNotCount(t *testing.T) { // R29
	data := filepath.Join(t.TempDir(), "missing")
	d := agentpath.Dirs{Data: data, Runtime: data + "/run"}
	dir := d.FallbackWriteDir(runtime.GOOS)
	t.Cleanup(func() { os.RemoveAll(dir) })

	l := StopLatch(d)
	if err := l.Set(); err != nil || !l.Temporary() {
		t.Fatalf("temporary %v, error %v", l.Temporary(), err)
	}

	if err := os.Chmod(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	if l.IsSet() || l.Set() == nil {
		t.Error("a directory that other accounts can write is used")
	}
}
