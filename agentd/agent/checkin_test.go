package agent

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

func TestFirstCheckInReportsSigners(t *testing.T) {
	a := &Agent{Log: hclog.NewNullLogger(), Getenv: func(string) string { return "" }}
	a.Dirs.Data, a.Dirs.Runtime = t.TempDir(), t.TempDir()
	key := "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA dana\n"
	if err := os.WriteFile(filepath.Join(a.Dirs.Data, agentpath.SignersFile), []byte(key), 0o600); err != nil {
		t.Fatal(err)
	}

	if err := a.setUp(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer a.sessions.Close()

	if b := a.checkInBody(); len(b.SignerFingerprints) != 1 || b.SignerKinds.Incomplete {
		t.Errorf("want a complete report with one key, got %v and %+v", b.SignerFingerprints, b.SignerKinds)
	}
}

func TestCheckInReportsHungDiskUntilItResponds(t *testing.T) { // R43
	a := &Agent{Log: hclog.NewNullLogger(), Getenv: func(string) string { return "" }}
	a.Dirs.Data, a.Dirs.Runtime = t.TempDir(), t.TempDir()
	if err := a.setUp(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer a.sessions.Close()

	isHungDisk := func(b wire.Blocker) bool { return b.Code == wire.CodeSessionUnusable && b.Blocks() }
	for _, hangs := range []bool{false, true, false} {
		a.newHeartbeat(nil).onDiskVerdict(hangs)
		r := a.checkInBody().Readiness
		if blocked := r != nil && slices.ContainsFunc(r.Blockers, isHungDisk); blocked != hangs {
			t.Errorf("the disk hangs: %v, but the check-in reports %+v", hangs, r)
		}
	}
}
