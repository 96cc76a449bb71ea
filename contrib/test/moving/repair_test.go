//go:build integration

package moving_test

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// TestReleasedAgentRunsRepairBesidePendingStop covers the releases that cannot acknowledge a stop while its order waits
// for a workspace. Their own planes never sent a stop and an order in the same offer.
func TestReleasedAgentRunsRepairBesidePendingStop(t *testing.T) { // R43
	t.Parallel()
	released.Each(t, released.Between(released.Third, released.Fourteenth), testReleasedAgentRunsRepairBesidePendingStop)
}

func testReleasedAgentRunsRepairBesidePendingStop(t *testing.T, release released.Release) {
	w := newWorldOf(t, "planed", withoutBlockers(t, release.Need(t).AgentDir))
	a := w.agentForOrders("box")

	a.occupyWorkspace("app")
	stuck := a.submitChanged("stuck", func(o *wire.Order) { o.Workspace = "app" })
	stuck.reaches(wire.OrderClaimed)
	a.submitStop("stuck")

	repair := a.submitChanged("repair", func(o *wire.Order) { o.Repair = true })
	repair.finish()
	repair.ranOnce()

	if got := stuck.reaches(wire.OrderClaimed); got.StopStatus != wire.StopSent {
		t.Errorf("stop status after the repair: got %q, want %q", got.StopStatus, wire.StopSent)
	}
}

// occupyWorkspace creates a workspace and starts a session whose prepare script holds its lock until the test ends.
func (a *agent) occupyWorkspace(name string) {
	t := a.w.t
	t.Helper()
	var token string
	a.w.poll("the agent's socket", func() error { // the plane reports a restarted agent as present before it listens
		out, errOut, exit := a.w.run("", a.w.agentd, "token", "--data", a.data, "--runtime", a.run)
		if exit != 0 {
			return errors.New(errOut)
		}
		token = out
		return nil
	})

	client := agentclient.New(socketDialer{path: a.run + "/agent.sock", token: secret.FromString(strings.TrimSpace(token))})
	t.Cleanup(client.Close)

	// The script exits when the test's directory is removed.
	const script = `touch "$MARKER"; while [ -e "$MARKER" ]; do sleep 0.05; done`
	workspace := wire.WorkspaceRequest{Name: name, PrepareScript: script, ScriptShell: "/bin/sh"}
	if _, err := client.CreateWorkspace(t.Context(), workspace); err != nil {
		t.Fatal(err)
	}

	marker := a.w.root + "/preparing"
	session := wire.SessionRequest{ID: wire.NewSessionID(), Workspace: name, Argv: []string{"true"}, Env: map[string]string{"MARKER": marker}}
	var wg sync.WaitGroup
	wg.Go(func() { client.CreateSession(t.Context(), session) })
	t.Cleanup(wg.Wait)

	a.w.poll("the prepare script to start", func() error {
		_, err := os.Stat(marker)
		return err
	})
}

// socketDialer connects to a local agent's socket.
type socketDialer struct {
	path  string
	token secret.Text
}

func (d socketDialer) Dial(ctx context.Context) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", d.path)
}

func (d socketDialer) Token(context.Context, bool) (secret.Text, error) { return d.token, nil }

// submitStop signs and submits a stop. Unlike fleet order cancel --running, it does not wait for the order to end.
func (a *agent) submitStop(id string) {
	w, t := a.w, a.w.t
	t.Helper()
	audienceKey := a.audienceKey()
	stop := &wire.OrderStop{Schema: wire.SchemaStopText, OrderID: id, Machine: w.show(a.name).ID,
		Audience: audienceKey.Audience, SignedAt: wire.HashedTime{Time: time.Now()}}
	text, err := stop.TextToSign()
	if err != nil {
		t.Fatal(err)
	}

	sealed, err := audienceKey.SealStop(stop, text, w.sign(text))
	if err != nil {
		t.Fatal(err)
	}

	if _, err := w.ask("POST", wire.PathOrderStops, wire.StopSubmissions{Stops: []wire.SealedStop{sealed}}); err != nil {
		t.Fatal(err)
	}
}
