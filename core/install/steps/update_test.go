package steps

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/crashguard"
	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// agentWithoutCheckIn is an agent whose check-ins the updater never sees. It answers only while the version "old" is current.
type agentWithoutCheckIn struct {
	busy
	data string
	// trial is what the machine does by itself when it is asked to try a version.
	trial func() error
}

func (u agentWithoutCheckIn) Status(context.Context) (wire.AgentStatus, error) {
	if to, _ := os.Readlink(filepath.Join(u.data, agentpath.CurrentLink)); to != "versions/old" {
		return wire.AgentStatus{}, errors.New("no answer")
	}
	return wire.AgentStatus{ArtifactHash: "old", StartedAt: wire.TimeOrNil(time.Now())}, nil
}

func (agentWithoutCheckIn) Identity(context.Context) (wire.Identity, error) {
	return wire.Identity{}, nil
}
func (u agentWithoutCheckIn) RestartAsVersion(context.Context, string, bool) error { return u.trial() }

// withTwoVersions returns an installation on this computer that runs the version "old", and also has "new".
func withTwoVersions(t *testing.T, env *Deps) *Installation {
	data := t.TempDir()
	inst := env.NewInstallation(localConnection{}, &hostshell.Facts{}, agentpath.ScopeUser, agentpath.Dirs{Data: data})
	for _, id := range []string{"new", "old"} {
		dir := filepath.Join(data, agentpath.VersionsDir, id)
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "agentd"), nil, 0o700); err != nil {
			t.Fatal(err)
		}
	}

	if err := inst.SetCurrentVersion(t.Context(), "old"); err != nil {
		t.Fatal(err)
	}

	inst.DiskState.CurrentVersion = "old"
	return inst
}

func TestOnlyVersionThatPassedItsTrialLeavesWarning(t *testing.T) { // R4
	for _, passes := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			env := &Deps{OnStep: func(wire.InstallStep) {}, Progressf: func(string, ...any) {}, Verbosef: t.Logf}
			inst := withTwoVersions(t, env)
			trial := func() error {
				if passes {
					return inst.SetCurrentVersion(t.Context(), "new")
				}
				return nil
			}

			inst.Conn = toAgent{Connection: inst.Conn, agent: agentWithoutCheckIn{data: inst.Dirs.Data, trial: trial}}
			err := NewRequestedUpdate(env.NewStepRunner(""), inst, &artifact.Artifact{ID: "new"}).switchVersion(t.Context())
			if !HasCode(err, "rolled_back") {
				t.Fatalf("passes=%v: got %v, want a rollback", passes, err)
			}

			if got := crashguard.LastRollback(inst.Dirs.Data); (got != nil) != passes {
				t.Errorf("passes=%v: the record of the return is %+v", passes, got)
			}
		})
	}
}

// agentInUse is an agent that gained work while the new version was unpacked. Like agentd, it restarts despite forwards and copies.
type agentInUse struct {
	agentWithoutCheckIn
	status wire.AgentStatus
}

func (a agentInUse) Status(context.Context) (wire.AgentStatus, error) { return a.status, nil }

func TestAutomaticUpdateSparesTransferThatBeganDuringUnpacking(t *testing.T) { // R4
	for _, c := range []struct {
		name     string
		status   wire.AgentStatus
		restarts bool
	}{
		{"forward", wire.AgentStatus{ActiveForwards: 1}, false},
		{"copy", wire.AgentStatus{ActiveCopies: 1}, false},
		{"idle", wire.AgentStatus{}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			env := &Deps{OnStep: func(wire.InstallStep) {}, Progressf: func(string, ...any) {}, Verbosef: t.Logf}
			inst := withTwoVersions(t, env)
			restarted := false
			trial := func() error {
				restarted = true
				return errors.New("the trial has begun")
			}

			inst.Conn = toAgent{Connection: inst.Conn, agent: agentInUse{agentWithoutCheckIn{trial: trial}, c.status}}
			err := NewAutomaticUpdate(env.NewStepRunner(""), inst, &artifact.Artifact{ID: "new"}).startTrial(t.Context())
			if restarted != c.restarts || HasCode(err, wire.CodeDeferred) == c.restarts {
				t.Errorf("%s: got restarted=%t, error %v; want restarted=%t", c.name, restarted, err, c.restarts)
			}
		})
	}
}

func TestRepairReturnsOnlyFromUnprovenVersion(t *testing.T) { // R4
	for _, c := range []struct{ name, skipped, want string }{
		{"the repair was interrupted before", "new", "old"},
		{"the version has worked", "", "new"},
	} {
		synctest.Test(t, func(t *testing.T) {
			noManagers := func(_, _ string) plugin.ServiceManagerList { return plugin.ServiceManagerList{} } // so every restart fails
			env := &Deps{OnStep: func(wire.InstallStep) {}, Progressf: func(string, ...any) {}, Verbosef: t.Logf, ListManagers: noManagers}
			inst := withTwoVersions(t, env)
			if err := inst.SetCurrentVersion(t.Context(), "new"); err != nil {
				t.Fatal(err)
			}

			inst.DiskState.CurrentVersion, inst.DiskState.previousVersion, inst.DiskState.SkippedVersion = "new", "old", c.skipped
			inst.Conn = toAgent{Connection: inst.Conn, agent: agentWithoutCheckIn{data: inst.Dirs.Data}}
			op := NewAgentDownUpdate(env.NewStepRunner(""), inst, &artifact.Artifact{ID: "new"})
			op.alreadyOnVersion = op.isOnTargetVersion(t.Context())
			if op.switchVersion(t.Context()) == nil {
				t.Fatalf("%s: want the repair to fail", c.name)
			}

			if got, _ := os.Readlink(filepath.Join(inst.Dirs.Data, agentpath.CurrentLink)); got != "versions/"+c.want {
				t.Errorf("%s: the current version is %s, want %s", c.name, got, c.want)
			}
			if got, _ := os.Readlink(filepath.Join(inst.Dirs.Data, agentpath.PreviousLink)); got == "versions/new" {
				t.Errorf("%s: a later rollback would return to the failed version", c.name)
			}
		})
	}
}

func TestOverwriteHintFollowsOnlyFailedStart(t *testing.T) {
	for _, c := range []struct {
		failedStep, onDisk string
		suggests           bool
	}{
		{"upload", "edited", false},
		{"verify", "edited", false},
		{stepRestart, "edited", true},
		{stepFirstCheckIn, "edited", true},
		{stepRestart, "written", false},
	} {
		env := &Deps{OnStep: func(wire.InstallStep) {}, Progressf: func(string, ...any) {}, Verbosef: t.Logf}
		inst := withTwoVersions(t, env)
		inst.Conn = toAgent{Connection: inst.Conn, agent: agentWithoutCheckIn{}} // it never responds
		file := filepath.Join(inst.Dirs.Data, "unit")
		state := servicestate.State{WrittenFiles: []servicestate.FileHash{servicestate.HashFile(file, []byte("written"))}}
		if err := errors.Join(os.WriteFile(file, []byte(c.onDisk), 0o600), inst.writeServiceState(t.Context(), state)); err != nil {
			t.Fatal(err)
		}

		p := env.NewStepRunner("")
		failure := p.RunSimpleStep(t.Context(), c.failedStep, func(context.Context) error {
			return fault.New(fault.Failure, fault.CodeFailure, "failed").WithHint("the real remedy")
		})
		hint := fault.Of(inst.WithEditedServiceFileHint(t.Context(), p, failure)).Hint
		if !strings.HasPrefix(hint, "the real remedy") || strings.Contains(hint, "--overwrite-service-files") != c.suggests {
			t.Errorf("%+v: got the hint %q", c, hint)
		}
	}
}

func TestLateUpdateOrderDoesNotDowngrade(t *testing.T) { // R4
	art := &artifact.Artifact{ID: "new", Manifest: &artifact.Manifest{OS: runtime.GOOS, Arch: runtime.GOARCH, Version: "2.0.0"}}
	for _, c := range []struct {
		runs        string
		noDowngrade bool
		want        string
	}{
		{"3.0.0", true, "downgrade"},
		{"3.0.0", false, wire.CodeDeferred}, // the last check before the upload
		{"1.0.0", true, wire.CodeDeferred},
	} {
		l := LocalMaintainer{NoDowngrade: c.noDowngrade, OnStep: func(wire.InstallStep) {}, Notef: t.Logf}
		p := l.newStepRunner()
		inst := p.deps.NewInstallation(localConnection{}, &hostshell.Facts{}, agentpath.ScopeUser, agentpath.Dirs{Data: t.TempDir()})
		inst.ServiceRecord = new(wire.ServiceRecord)
		inst.Conn = toAgent{Connection: inst.Conn, agent: busy{status: wire.AgentStatus{Version: c.runs, ActiveSessions: 1}}}

		if err := l.updateLocked(t.Context(), p, inst, art); fault.CodeOf(err) != c.want {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func TestNewServiceFilesRequireCheckIn(t *testing.T) { // R4
	before := wire.AgentStatus{PID: 1, StartedAt: wire.TimeOrNil(time.Now())}
	for name, after := range map[string]wire.AgentStatus{
		"checked in":      {PID: 2, LastCheckIn: &wire.LastCheckIn{OK: true}},
		"not restarted":   {PID: 1, LastCheckIn: &wire.LastCheckIn{OK: true}},
		"no check-in":     {PID: 2},
		"failed check-in": {PID: 2, LastCheckIn: new(wire.LastCheckIn)},
	} {
		synctest.Test(t, func(t *testing.T) {
			inst := new(Deps).NewInstallation(toAgent{agent: busy{status: after}}, &hostshell.Facts{}, agentpath.ScopeUser, agentpath.Dirs{})
			if err := inst.awaitCheckInAfterRestart(t.Context(), before); (err == nil) != (name == "checked in") {
				t.Errorf("%s: got %v", name, err)
			}
		})
	}
}

func TestPruneKeepsVersionsThatMayBeNeeded(t *testing.T) { // R4
	for sessions, keepsOlder := range []bool{false, true} {
		inst := withTwoVersions(t, &Deps{Verbosef: t.Logf})
		inst.Conn = toAgent{Connection: inst.Conn, agent: busy{status: wire.AgentStatus{ActiveSessions: sessions}}}
		versions := filepath.Join(inst.Dirs.Data, agentpath.VersionsDir)
		if err := errors.Join(os.Mkdir(filepath.Join(versions, "older"), 0o700), inst.SetCurrentVersion(t.Context(), "new")); err != nil {
			t.Fatal(err)
		}

		inst.PruneVersions(t.Context())
		for id, kept := range map[string]bool{"new": true, "old": true, "older": keepsOlder} {
			if _, err := os.Stat(filepath.Join(versions, id)); (err == nil) != kept {
				t.Errorf("%d sessions, version %q: got error %v, want kept = %t", sessions, id, err, kept)
			}
		}
	}
}
