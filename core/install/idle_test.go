package install

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/place"
)

// toAgent is a connection that reaches only an agent.
type toAgent struct {
	connection
	agent Agent
}

func (c toAgent) openAgent(context.Context, place.Dirs) (Agent, error) { return c.agent, nil }

// busy is an agent with sessions or workspaces.
type busy struct {
	Agent
	status wire.AgentStatus
}

func (b busy) Status(context.Context) (wire.AgentStatus, error) { return b.status, nil }
func (busy) Close() error                                       { return nil }

func (busy) Sessions(context.Context) (*wire.Sessions, error) {
	return &wire.Sessions{Sessions: []wire.Session{{State: wire.SessionRunning}}}, nil
}

// oneSession is an agent with one session. The session host exits at the time hostEnds.
type oneSession struct {
	busy
	state    string
	hostEnds time.Time
}

func (o oneSession) Status(context.Context) (st wire.AgentStatus, _ error) {
	if time.Now().Before(o.hostEnds) {
		st.Sessions = 1
	}
	return st, nil
}

func (o oneSession) Sessions(context.Context) (*wire.Sessions, error) {
	return &wire.Sessions{Sessions: []wire.Session{{State: o.state}}}, nil
}

func TestUpdateWaitsForHostOfEndedSession(t *testing.T) { // R4
	for _, c := range []struct {
		state     string
		hostLives time.Duration
		idle      bool
	}{{wire.SessionExited, time.Second, true}, {wire.SessionExited, time.Hour, false}, {wire.SessionRunning, time.Second, false}} {
		synctest.Test(t, func(t *testing.T) {
			a := oneSession{state: c.state, hostEnds: time.Now().Add(c.hostLives)}
			inst := &installation{conn: toAgent{agent: a}}
			if err := inst.requireIdle(t.Context()); (err == nil) != c.idle {
				t.Errorf("%+v: got %v", c, err)
			}
		})
	}
}

// TestInstallDefersUpdateWhileBusy checks that an install, like an update, does not replace the
// running version while sessions or workspaces are in use.
func TestInstallDefersUpdateWhileBusy(t *testing.T) { // R4
	for what, status := range map[string]wire.AgentStatus{"1 session": {Sessions: 1}, "a workspace": {Workspaces: 1}} {
		op := &installer{
			progress: &progress{doc: &wire.Install{Artifact: &wire.InstallArtifact{}}},
			inst:     &installation{env: &Env{}, conn: toAgent{agent: busy{status: status}}, found: found{current: "old"}},
			art:      &artifact.Artifact{ID: "new", Manifest: &artifact.Manifest{Version: "2"}},
			version:  "new",
		}
		skipped, detail, err := op.verify(t.Context())
		if !skipped || err != nil || op.version != "old" || op.trial || op.former != "" || !strings.Contains(detail, what) {
			t.Errorf("%s: skipped %t, detail %q, err %v, version %q; want the old version to keep running", what, skipped, detail, err, op.version)
		}
	}
}
