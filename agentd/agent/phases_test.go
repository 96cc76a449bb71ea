package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/checkin"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/hostshutdown"
	"fleet.example/fleet/agentd/order"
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
		a := &Agent{Dirs: s.sessions.Dirs(), sessions: s.sessions, lifecycleActions: make(chan lifecycleAction, 1), Log: hclog.NewNullLogger()}
		writeAgent(t, filepath.Join(s.dataDir, agentpath.VersionsDir, version), exit)
		if err := shim.PersistAsUnfinished(filepath.Join(s.sessions.SessionsDir, wire.NewSessionID()), new(shim.Config)); err != nil {
			t.Fatal(err)
		}
		if err := a.StartUpdateTrial(version, 0); (err == nil) != want {
			t.Errorf("exit %d: got %v", exit, err)
		}
	}
}

func TestNewProcessDecidesWhetherPlaneIsReachable(t *testing.T) { // R47
	for exit, want := range []bool{true, false} {
		a := &Agent{Dirs: agentpath.Dirs{Data: t.TempDir()}, programDir: t.TempDir(), Log: hclog.NewNullLogger()}
		a.credentials = credential.Open(credential.Dir(a.Dirs.Data))
		l := &checkin.Loop{Credentials: a.credentials}
		l.Init()
		a.checkInLoop.Store(l)
		writeAgent(t, a.programDir, exit)
		if err := a.VerifyReachable(t.Context(), wire.ReachabilityRequest{}); (err == nil) != want {
			t.Errorf("exit %d: got %v", exit, err)
		}
	}
}

func TestDrainDoesNotDelayInterruptedUndo(t *testing.T) { // R47
	synctest.Test(t, func(t *testing.T) {
		s := sessionsWithoutHost(t)
		dir := filepath.Join(s.sessions.SessionsDir, wire.NewSessionID())
		j, _, err := order.Open(order.DiskFile(filepath.Join(s.dataDir, agentpath.OrderJournalFile)))
		err = errors.Join(err, shim.PersistAsUnfinished(dir, new(shim.Config)), os.WriteFile(filepath.Join(dir, shim.PhaseFile), []byte(`{"phase":"undo"}`), 0o600))
		if err != nil {
			t.Fatal(err)
		}

		resumed := false
		s.sessions.MustDelayUnfinished = func() bool { // the last check before a session host starts
			resumed = true
			return true
		}

		a := &Agent{sessions: s.sessions}
		a.draining.Store(true)
		a.resumeInterruptedOrders(j)
		synctest.Wait()
		if !resumed {
			t.Error("the drained agent did not resume the undo")
		}
	})
}

func TestRebootThatWouldStrandMachineIsRefused(t *testing.T) { // R47
	t.Setenv("PATH", t.TempDir()) // never run the real sudo
	s := sessionsWithoutHost(t)
	s.wouldStayDownAfterReboot = func() bool { return true }

	o := &wire.Order{Argv: []wire.Exact{"true"}, Phases: &wire.OrderPhases{Reboot: true}}
	err := s.startByKind(t.Context(), o, wire.NewSessionID(), func() error {
		t.Error("the order started")
		return errors.ErrUnsupported
	})

	want := wire.CodeNotAtBoot
	if hostshutdown.CheckCanReboot(t.Context()) != nil {
		want = wire.OrderCannotReboot
	}
	if refusalCode(err) != want {
		t.Errorf("got %v, want code %q", err, want)
	}
}
