package audit

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"golang.org/x/sys/unix"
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

	synctest.Sleep(retryDelay)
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

// setAppendOnly does what chattr +a and -a do.
func setAppendOnly(t *testing.T, dir string, isOn bool) {
	const appendFlag = 0x20 // FS_APPEND_FL
	f, err := os.Open(dir)
	must(t, err)
	defer f.Close()

	flags, _ := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	flags &^= appendFlag
	if isOn {
		flags |= appendFlag
	}
	if err := unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(flags)); err != nil && isOn {
		t.Skipf("cannot make a directory append-only: %v", err)
	}
}

func TestSinkWorksInAppendOnlyDirectory(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "audit.log")
	all := chain(50)
	appendEntries(t, openSmallFile(t, path), all[:12])
	setAppendOnly(t, dir, true)
	t.Cleanup(func() { setAppendOnly(t, dir, false) })

	appendEntries(t, openSmallFile(t, path), all[12:20])
	restarted := openSmallFile(t, path)
	appendEntries(t, restarted, all[20:30])
	wantCopy(t, path, all[:30])

	compressRotated(t.Context(), path)
	before, _ := os.ReadDir(dir)
	compressRotated(t.Context(), path)
	if after, _ := os.ReadDir(dir); len(after) != len(before) {
		t.Errorf("another attempt to compress left more files: got %v, want %v", after, before)
	}

	setAppendOnly(t, dir, false)
	must(t, os.Rename(path, path+".1")) // as logrotate does
	setAppendOnly(t, dir, true)
	reopened := openSmallFile(t, path)
	appendEntries(t, reopened, all[30:40])
	wantCopy(t, path, all[30:40])

	setAppendOnly(t, dir, false)
	rotatedBefore := len(listRotated(dir))
	appendEntries(t, reopened, all[40:])
	wantCopy(t, path, all[30:])
	if len(listRotated(dir)) == rotatedBefore {
		t.Error("the sink did not rotate once the directory allowed it")
	}
}
