package stopfile

import (
	"errors"
	"os"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestLatchIsFlushed(t *testing.T) { // R29
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		latch := Latch{permanentPath: dir + "/latch", fallbackPath: t.TempDir() + "/latch"}
		if err := latch.Set(); err != nil {
			t.Fatal(err)
		}
		disk.Require(latch.permanentPath)

		if err := latch.Clear(); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir)
	})
}

func TestLatchOnFullDiskIsFlushed(t *testing.T) { // R29
	flushtest.Run(t, func(disk *flushtest.Disk) {
		latch := Latch{permanentPath: disk.Watch(t.TempDir()) + "/latch"}
		var usual syscall.Rlimit
		if err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &usual); err != nil {
			t.Fatal(err)
		}

		// Like a full disk, this limit allows only empty files. No other test runs in this process.
		if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Max: usual.Max}); err != nil {
			t.Fatal(err)
		}
		err := latch.write(latch.permanentPath)
		if err := errors.Join(err, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &usual)); err != nil {
			t.Fatal(err)
		}

		if content, _ := os.ReadFile(latch.permanentPath); len(content) > 0 {
			t.Errorf("got %q, want an empty latch", content)
		}
		disk.Require(latch.permanentPath)
	})
}
