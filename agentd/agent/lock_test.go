package agent

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/system/agentpath"
)

func TestAgentStartsWithoutUsableLockFile(t *testing.T) { // R29
	a := &Agent{Dirs: agentpath.Dirs{Data: t.TempDir()}, Log: hclog.NewNullLogger()}
	if err := os.Mkdir(filepath.Join(a.Dirs.Data, agentpath.LockFile), 0o700); err != nil {
		t.Fatal(err)
	}
	unlock, err := a.lockDataDir(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	unlock()
}

func TestAgentWaitsForFreeFileDescriptorToLock(t *testing.T) { // R29
	var was syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &was); err != nil {
		t.Fatal(err)
	}

	restore := func() {
		if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &was); err != nil {
			t.Error(err)
		}
	}
	defer restore()

	a := &Agent{Dirs: agentpath.Dirs{Data: t.TempDir()}, Log: hclog.NewNullLogger()}
	for _, freed := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 0, Max: was.Max}); err != nil {
				t.Fatal(err)
			}
			if freed {
				time.AfterFunc(time.Second, restore)
			}

			unlock, err := a.lockDataDir(t.Context())
			restore()
			if err != nil {
				t.Fatal(err)
			}
			defer unlock()

			if _, err := os.Stat(filepath.Join(a.Dirs.Data, agentpath.LockFile)); freed && err != nil {
				t.Error("the agent did not lock the directory:", err)
			}
		})
	}
}
