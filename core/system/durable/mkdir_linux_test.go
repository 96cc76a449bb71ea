package durable

import (
	"io/fs"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func needUnshare(t *testing.T) {
	if !withoutUmask(func() {}) {
		t.Skip("this system forbids unshare")
	}
}

func TestMakeDirIgnoresUmaskOnlyBelowSetgid(t *testing.T) {
	needUnshare(t)
	defer unix.Umask(unix.Umask(0o077))

	for belowSetgid, want := range map[bool]fs.FileMode{true: 0o775, false: 0o700} {
		dir := t.TempDir()
		err := MkdirKeepingSetgid(belowSetgid, 0o775, func(perm fs.FileMode) error {
			created := make(chan error)
			go func() { created <- os.Mkdir(dir+"/concurrent", 0o777) }()
			if err := <-created; err != nil {
				return err
			}
			return os.Mkdir(dir+"/new", perm)
		})
		if err != nil {
			t.Fatal(err)
		}

		for name, want := range map[string]fs.FileMode{"new": want, "concurrent": 0o700} {
			if st, err := os.Stat(dir + "/" + name); err != nil || st.Mode().Perm() != want {
				t.Errorf("below setgid = %t, %s: got %v (%v), want %v", belowSetgid, name, st, err, want)
			}
		}
	}
}

func TestUmaskThreadsAreReused(t *testing.T) {
	needUnshare(t)
	threads := map[int]bool{}
	for range 20 {
		withoutUmask(func() { threads[unix.Gettid()] = true })
	}
	if len(threads) > 1 {
		t.Errorf("got %d threads, want one that never exits", len(threads))
	}
}
