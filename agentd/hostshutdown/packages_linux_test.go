package hostshutdown

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestLockedPackageDatabaseInhibits(t *testing.T) {
	for _, lock := range packageLocks {
		m := system{fsRoot: t.TempDir(), commandOutput: func(...string) string { return "" }}
		path := filepath.Join(m.fsRoot, lock.file)
		if err := errors.Join(os.Symlink("/proc", m.fsRoot+"/proc"), os.MkdirAll(filepath.Dir(path), 0o700)); err != nil {
			t.Fatal(err)
		}

		file, err := os.Create(path)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()

		if got := m.describeInhibitors(); got != "" {
			t.Errorf("without a lock: %s", got)
		}
		if err := unix.FcntlFlock(file.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
			t.Fatal(err)
		}
		if got, want := m.describeInhibitors(), fmt.Sprintf("%s (process %d)", lock.manager, os.Getpid()); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
