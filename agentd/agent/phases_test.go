package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/check"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// writeAgent creates an agentd that only exits.
func writeAgent(t *testing.T, dir string, exit int) {
	script := fmt.Appendf(nil, "#!/bin/sh\nexit %d\n", exit)
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "agentd"), script, 0o700)); err != nil {
		t.Fatal(err)
	}
}

func TestUnfinishedOrderRequiresVersionWithPhases(t *testing.T) { // R47
	version := strings.Repeat("a", 64)
	for exit, want := range []bool{true, false} {
		s := sessionsWithoutHost(t)
		a := &Agent{Dirs: s.sessions.Dirs(), sessions: s.sessions, actions: make(chan action, 1), Log: hclog.NewNullLogger()}
		writeAgent(t, filepath.Join(s.data, agentpath.VersionsDir, version), exit)
		if err := shim.Save(filepath.Join(s.sessions.Dir, wire.NewSessionID()), new(shim.Config)); err != nil {
			t.Fatal(err)
		}
		if err := a.Update(version, 0); (err == nil) != want {
			t.Errorf("exit %d: got %v", exit, err)
		}
	}
}

func TestNewProcessDecidesWhetherPlaneIsReachable(t *testing.T) { // R47
	for exit, want := range []bool{true, false} {
		a := &Agent{Dirs: agentpath.Dirs{Data: t.TempDir()}, programs: t.TempDir(), Log: hclog.NewNullLogger()}
		a.store = credential.Open(credential.Dir(a.Dirs.Data))
		l := &check.Loop{Store: a.store}
		l.Init()
		a.loop.Store(l)
		writeAgent(t, a.programs, exit)
		if err := a.Reach(t.Context(), wire.OrderReach{}); (err == nil) != want {
			t.Errorf("exit %d: got %v", exit, err)
		}
	}
}
