package audit

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// If the disk fills up in the middle of a line, the sink removes the partial line. Once there is space again, it
// writes all entries.
func TestSinkWritesNoPartialLineOnFullDisk(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("mounting a small file system needs root")
	}
	synctest.Test(t, fullDisk)
}

func fullDisk(t *testing.T) {
	mount := t.TempDir()
	if err := syscall.Mount("tmpfs", mount, "tmpfs", 0, "size=32k"); err != nil {
		t.Skipf("cannot mount a tmpfs here: %v", err)
	}
	t.Cleanup(func() { syscall.Unmount(mount, syscall.MNT_DETACH) })

	ballast := filepath.Join(mount, "ballast")
	if err := os.WriteFile(ballast, make([]byte, 28<<10), 0o600); err != nil {
		t.Fatal(err)
	}

	file := filepath.Join(mount, "audit.jsonl")
	all := chain(24) // more than fits on the disk next to the ballast file
	s, err := OpenSink(file, Genesis)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { s.Run(ctx, &source{entries: all, changed: make(chan struct{})}); close(done) }()
	t.Cleanup(func() { cancel(); <-done })

	read := func() string {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}

	synctest.Wait()
	if s.Err() == nil {
		t.Fatal("the disk is not full")
	}

	if got := read(); got == "" || !strings.HasSuffix(got, "\n") {
		t.Errorf("the file ends with an incomplete line: %.60q", got[strings.LastIndex(got, "\n")+1:])
	}
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}

	time.Sleep(retryDelay)
	synctest.Wait()
	if n := strings.Count(read(), "\n"); n != len(all) {
		t.Fatalf("the file has %d entries, want %d", n, len(all))
	}

	f, err := os.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	if last, _, err := trimToLastEntry(f); err != nil || HeadAt(last) != HeadAt(all[len(all)-1]) {
		t.Errorf("%+v, %v", last, err)
	}
}
