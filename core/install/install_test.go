package install

import (
	"context"
	"errors"
	"strings"
	"testing"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// toAgent is a connection that reaches only an agent.
type toAgent struct {
	steps.Connection
	agent steps.Agent
}

func (c toAgent) OpenAgent(context.Context, agentpath.Dirs) (steps.Agent, error) { return c.agent, nil }

// busy is an agent with sessions or workspaces.
type busy struct {
	steps.Agent
	status wire.AgentStatus
}

func (b busy) Status(context.Context) (wire.AgentStatus, error) { return b.status, nil }
func (busy) Close() error                                       { return nil }

func (busy) Sessions(context.Context) (*wire.Sessions, error) {
	return &wire.Sessions{Sessions: []wire.Session{{State: wire.SessionRunning}}}, nil
}

// TestInstallDefersUpdateWhileBusy checks that an install, like an update, does not replace the
// running version while sessions or workspaces are in use.
func TestInstallDefersUpdateWhileBusy(t *testing.T) { // R4
	for what, status := range map[string]wire.AgentStatus{"1 session": {ActiveSessions: 1}, "a workspace": {BusyWorkspaces: 1}} {
		inst := new(steps.Deps).NewInstallation(toAgent{agent: busy{status: status}}, new(hostshell.Facts), agentpath.ScopeUser, agentpath.Dirs{})
		inst.DiskState.CurrentVersion = "old"
		op := &installer{
			runner:     &steps.StepRunner{Result: &wire.InstallResult{Artifact: &wire.InstallArtifact{}}},
			inst:       inst,
			artifact:   &artifact.Artifact{ID: "new", Manifest: &artifact.Manifest{Version: "2"}},
			activation: steps.Activation{Inst: inst, TargetVersion: "new"},
		}

		skipped, detail, err := op.unpackAndVerify(t.Context())
		if !skipped || err != nil || op.activation.TargetVersion != "old" || !strings.Contains(detail, what) {
			t.Errorf("%s: skipped %t, detail %q, err %v, version %q; want the old version to keep running", what, skipped, detail, err, op.activation.TargetVersion)
		}
		if failure := errors.New("no check-in"); op.activation.Undo(t.Context(), failure) != failure {
			t.Errorf("%s: a later failure rolls back although the version has not changed", what)
		}
	}
}
