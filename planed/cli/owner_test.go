//go:build integration

package cli_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestRootLeavesDataDirectoryToItsOwner(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("only root can create files for another account")
	}

	const account = 65534
	p := initPlane(t, filepath.Join(t.TempDir(), "data"))
	if err := filepath.WalkDir(p.dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Chown(path, account, account)
	}); err != nil {
		t.Fatal(err)
	}

	kept := filepath.Join(p.dir, "root.key") // this file already belongs to root, so PrepareChownOfNewFiles must not change its owner
	if err := os.Chown(kept, 0, 0); err != nil {
		t.Fatal(err)
	}

	mustPlaned(t, "gate", "new", p.dir+"/gate")
	backup := filepath.Join(t.TempDir(), "backup.db")
	for _, args := range [][]string{
		{"backup", backup}, {"recover-owner"}, {"ca", "renew"}, {"ca", "new-root"}, {"restore", backup, "--accept-lost-deletions"},
	} {
		mustPlaned(t, append(args, "--data", p.dir)...)
		entries, err := os.ReadDir(p.dir)
		if err != nil {
			t.Fatal(err)
		}

		for _, e := range entries {
			st, err := e.Info()
			if err != nil {
				t.Fatal(err)
			}
			want := uint32(account)
			if e.Name() == filepath.Base(kept) {
				want = 0
			}
			if got := st.Sys().(*syscall.Stat_t); got.Uid != want || got.Gid != want {
				t.Errorf("after %s, %s belongs to %d:%d", strings.Join(args, " "), e.Name(), got.Uid, got.Gid)
			}
		}
	}
}
