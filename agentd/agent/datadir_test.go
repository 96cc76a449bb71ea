package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/system/agentpath"
)

func TestOnlyNewInstallationReplacesDataDirectory(t *testing.T) { // R29
	data := t.TempDir()
	a := &Agent{Dirs: agentpath.Dirs{Data: data}, Log: hclog.NewNullLogger()}
	unlock, err := a.lockDataDir(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer unlock()

	install := func() error { return os.WriteFile(filepath.Join(data, agentpath.InstallationFile), nil, 0o600) }
	expect := func(when string, err error, want bool) {
		if err != nil || a.isDataDirReplaced() != want {
			t.Errorf("%s: replaced %v, error %v", when, a.isDataDirReplaced(), err)
		}
	}

	expect("at first", install(), false)
	expect("without the lock file", os.Remove(filepath.Join(data, agentpath.LockFile)), false)
	expect("without the directory", os.RemoveAll(data), false)
	expect("after a new install", errors.Join(os.Mkdir(data, 0o700), install()), true)
}

func TestQuotaAndReadOnlyDiskBlockWork(t *testing.T) { // R30
	for err, want := range map[error]bool{syscall.EDQUOT: true, syscall.EROFS: true, syscall.EMFILE: false} {
		if b := blockerForWriteError("/data", fmt.Errorf("write: %w", err)); (b != nil && b.Blocks()) != want {
			t.Errorf("%v: %+v", err, b)
		}
	}
}
