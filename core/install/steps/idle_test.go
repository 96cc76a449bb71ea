package steps

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// toAgent is a connection that reaches only an agent.
type toAgent struct {
	Connection
	agent Agent
}

func (c toAgent) OpenAgent(context.Context, agentpath.Dirs) (Agent, error) { return c.agent, nil }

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
		st.ActiveSessions = 1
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
			inst := &Installation{Conn: toAgent{agent: a}}
			if err := inst.RequireIdle(t.Context()); (err == nil) != c.idle {
				t.Errorf("%+v: got %v", c, err)
			}
		})
	}
}

// working is an agent with one session, which exits at the time "until".
type working struct {
	busy
	session wire.Session
	until   time.Time
}

func (w working) Sessions(context.Context) (*wire.Sessions, error) {
	w.session.State = wire.SessionExited
	if time.Now().Before(w.until) {
		w.session.State = wire.SessionRunning
	}
	return &wire.Sessions{Sessions: []wire.Session{w.session}}, nil
}

func TestUpdateNowWaitsOnlyForOrdersAndWorkspaces(t *testing.T) { // R4
	for _, c := range []struct {
		name       string
		session    wire.Session
		workspaces int
		want       time.Duration
	}{
		{name: "a shell"},
		{name: "a relayed connection", session: wire.Session{OrderID: "relay", RelayPerson: "dana"}},
		{name: "the update's own order", session: wire.Session{ID: "own", OrderID: "update"}},
		{name: "another order", session: wire.Session{OrderID: "backup"}, want: time.Minute},
		{name: "a workspace script that hangs", workspaces: 1, want: workTimeout},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				a := working{session: c.session, until: began.Add(time.Minute),
					status: wire.AgentStatus{ActiveSessions: 2, BusyWorkspaces: c.workspaces}}
				inst := &Installation{Conn: toAgent{agent: inSessionAgent{a, "own"}}}

				inst.awaitIdleExceptSessions(t.Context(), func(wire.InstallStep) {})
				if got := time.Since(began); got != c.want {
					t.Errorf("waited %s, want %s", got, c.want)
				}
			})
		})
	}
}
