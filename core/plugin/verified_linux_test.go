package plugin_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/core/plugin"
)

// runningFile starts the probe bad-fine, and returns the file that it runs from. The file stays open, so that no other
// file gets its inode number.
func runningFile(t *testing.T, c *plugin.Catalog, home string) os.FileInfo {
	t.Helper()
	p, err := c.LaunchProbe(timeoutContext(t, time.Minute), "bad-fine")
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()

	exe, err := os.Open(fmt.Sprintf("/proc/%d/exe", processesOf(t, home)[0]))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { exe.Close() })

	info, err := exe.Stat()
	if err != nil {
		t.Fatal(err)
	}

	return info
}

// alter changes the last byte of a file, and restores its modification time.
func alter(t *testing.T, path string) {
	t.Helper()
	before, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}

	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	content[len(content)-1]++
	err = errors.Join(os.Chmod(path, 0o700), os.WriteFile(path, content, 0),
		os.Chmod(path, before.Mode()), os.Chtimes(path, before.ModTime(), before.ModTime()))
	if err != nil {
		t.Fatal(err)
	}
}

// bytesRead returns how much this process has read so far.
func bytesRead(t *testing.T) (n int64) {
	t.Helper()
	text, err := os.ReadFile("/proc/self/io")
	if err != nil {
		t.Skip("the kernel does not count reads:", err)
	}
	if _, err := fmt.Sscanf(string(text), "rchar: %d", &n); err != nil {
		t.Fatal(err)
	}
	return n
}

func TestOneSealedCopyServesManyStarts(t *testing.T) { // R40
	c, d := home(t)
	path := withBad(t, c, "fine")
	if !os.SameFile(runningFile(t, c, d), runningFile(t, c, d)) {
		t.Error("the second start made another copy")
	}
	alter(t, path)
	_, err := c.LaunchProbe(timeoutContext(t, time.Minute), "bad-fine")
	clear(t, err, plugin.CodeAltered, path, "SHA-256")
}

func TestKeptCopyServesLaterProcesses(t *testing.T) { // R40
	first, d := home(t)
	path := withBad(t, first, "fine")
	kept := filepath.Join(d, plugin.CacheDirName)

	later := func() *plugin.Catalog {
		return &plugin.Catalog{
			SearchDirs:      first.SearchDirs,
			VendorLockFile:  first.VendorLockFile,
			SocketBaseDir:   first.SocketBaseDir,
			FleetVersion:    first.FleetVersion,
			Timeouts:        first.Timeouts,
			VerifiedCopyDir: kept,
		}
	}

	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	copyPath, unlisted := filepath.Join(kept, sha(content)), filepath.Join(kept, sha(nil))
	if err := errors.Join(os.Mkdir(kept, 0o700), os.WriteFile(unlisted, nil, 0o500)); err != nil {
		t.Fatal(err)
	}

	original := runningFile(t, later(), d)
	if info, err := os.Stat(copyPath); err != nil || !os.SameFile(info, original) {
		t.Fatalf("the plugin does not run from the kept copy: %v", err)
	}

	if _, err := os.Stat(unlisted); err == nil {
		t.Error("the copy of a removed plugin stays")
	}

	t.Run("nothing is hashed or written again", func(t *testing.T) {
		before := bytesRead(t)
		if !os.SameFile(original, runningFile(t, later(), d)) {
			t.Error("the copy was written again")
		}
		if read := bytesRead(t) - before; read >= original.Size() {
			t.Errorf("the start has read %d bytes", read)
		}
	})

	t.Run("an altered copy does not run", func(t *testing.T) {
		alter(t, copyPath)
		if os.SameFile(original, runningFile(t, later(), d)) {
			t.Error("the altered copy ran")
		}
	})

	t.Run("a directory that others can open is not used", func(t *testing.T) {
		if err := os.Chmod(kept, 0o777); err != nil {
			t.Fatal(err)
		}
		defer os.Chmod(kept, 0o700)
		if info, err := os.Stat(copyPath); err != nil || os.SameFile(info, runningFile(t, later(), d)) {
			t.Errorf("the kept copy ran: %v", err)
		}
	})

	t.Run("an altered plugin is refused", func(t *testing.T) {
		alter(t, path)
		_, err := later().LaunchProbe(timeoutContext(t, time.Minute), "bad-fine")
		clear(t, err, plugin.CodeAltered, path, "SHA-256")
	})
}
