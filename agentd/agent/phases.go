package agent

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"time"

	"fleet.example/fleet/agentd/carry"
	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/agentd/shutdown"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/place"
)

const (
	// reportWithin is how long ReachPlane waits for the report about the phases.
	reportWithin = 2 * time.Second
	// askVersionWithin is how long another version of agentd may take to say whether it knows phases.
	askVersionWithin = 10 * time.Second
)

// continueOrders lets the orders go on that a boot has interrupted. It needs neither the plane nor a probe.
func (a *Agent) continueOrders(j *order.Journal) {
	running := map[string]bool{}
	for _, e := range j.Orders() {
		running[e.Session] = e.State == wire.OrderRunning
	}
	a.sessions.Continue(func(session string) bool { return running[session] })
}

// haltsOrders reports whether an interrupted order must wait. During a shutdown it would be cut off again, and a stopped
// agent would fail its verification.
func (a *Agent) haltsOrders() bool { return a.latched.Load() || shutdown.Underway(time.Now()) }

// ReachPlane implements api.Agent.
func (a *Agent) ReachPlane(ctx context.Context) error {
	loop := a.loop.Load()
	if loop == nil || a.latched.Load() {
		return errors.New("the agent is stopped")
	}
	if err := loop.Reach(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, reportWithin)
	defer cancel()
	r := a.orders.Load()
	paused := r != nil && !r.Report(ctx)
	if last := loop.Status(); paused || last != nil && !last.OK {
		a.checkSoon() // the way is open again, but failed checks have made the pause long
	}
	return nil
}

// canFinishOrders returns an error if an order is unfinished, and the installed version could not continue it.
func (a *Agent) canFinishOrders(artifact string) error {
	if len(a.sessions.Unfinished()) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), askVersionWithin)
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(a.Dirs.Data, place.VersionsDir, artifact, "agentd"), shim.CarryVerb, carry.Question)
	cmd.Env = []string{}
	if cmd.Run() != nil {
		return wire.Refuse(wire.CodeConflict, "an order with phases has not ended, and version %s could not continue it", artifact[:12])
	}
	return nil
}
