package machine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/phrase"
)

type waitOptions struct {
	wantedState string
	timeout     time.Duration
}

var waitSpec = fanout.CommandSpec{DryRunVerb: "wait for it", ReadOnly: true, StartsAllAtOnce: true, WaitsForMachines: true, NeedsMatch: true}

func waitCommand() *command.Command {
	var opts waitOptions
	return &command.Command{
		Name:      "wait",
		ArgsUsage: "MACHINE…|SELECTOR",
		Summary:   "wait until a machine reaches a state",
		Help: `A machine is ready when it is present, its agent is running, and nothing blocks work. Selectors
are evaluated once, at the start. If --timeout expires first, the exit code is 8.

With --for ready, fleet asks a blocked machine to rerun its probes, provided that you manage
that machine. After a restart or an update, only the new agent's probe results count.`,
		Flags: command.JSONFlags(true).With(
			command.String(&opts.wantedState, "for", wire.Present, "`STATE`: present, ready, stopped or absent"),
			command.Duration(&opts.timeout, "timeout", 0, "give up after `D`; 0 means no limit"),
		).With(waitSpec.Flags()...),
		MaxArgs: -1,
		Run:     factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runWait(ctx, c, opts) }),
	}
}

// statePredicates maps each value of --for to a function that reports whether a machine is in that state.
var statePredicates = map[string]func(wire.Machine) bool{
	"present": func(m wire.Machine) bool { return m.Presence == wire.Present },
	"absent":  func(m wire.Machine) bool { return m.Presence == wire.Absent },
	"stopped": func(m wire.Machine) bool { return m.Lifecycle.State == wire.LifecycleStopped },
	"ready": func(m wire.Machine) bool {
		return m.Presence == wire.Present && m.Lifecycle.State == wire.LifecycleRunning && m.Readiness.State == wire.Ready
	},
}

func (o waitOptions) check() error {
	if statePredicates[o.wantedState] == nil {
		return fault.Usagef("--for must be one of present, ready, stopped, absent, not %q", o.wantedState)
	}
	return nil
}

func runWait(ctx context.Context, c *factory.Call, opts waitOptions) error {
	if err := opts.check(); err != nil {
		return err
	}
	selection, err := waitSpec.ParseSelection(c.Call)
	if err != nil {
		return err
	}
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	machines, err := selection.ResolveMachines(ctx, c, planeops.PlaneFindFunc(client))
	if err != nil {
		return err
	}
	w := &waiter{
		opts:         opts,
		client:       client,
		fetchMachine: planeops.NewMachineFetcher(client, machines),
		probeSlots:   make(chan struct{}, maxProbeRequests),
	}
	return selection.RunEach(ctx, c, machines, w.waitForOne, nil)
}

// maxProbeRequests limits the number of concurrent probe requests from fleet wait.
const maxProbeRequests = 16

// waiter holds the state of a running fleet wait command.
type waiter struct {
	opts         waitOptions
	client       *planeclient.Client
	fetchMachine planeops.MachineFetcher
	probeSlots   chan struct{} // semaphore that limits concurrent requests to maxProbeRequests
}

func (w *waiter) waitForOne(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
	probed := false
	poll := func(ctx context.Context) (wire.Machine, error) {
		m, err := w.fetchMachine(ctx, one.ID)
		if err == nil && w.opts.wantedState == wire.Ready && !probed {
			probed = w.requestProbeIfBlocked(ctx, m)
		}
		return m, err
	}
	m, err := poll(ctx)
	if err != nil {
		return fanout.Outcome{}, err
	}
	m, err = planeops.PollUntil(ctx, m, statePredicates[w.opts.wantedState], w.opts.wantedState, w.opts.timeout, poll)
	if err != nil {
		return fanout.Outcome{}, err
	}

	m.Schema = wire.SchemaMachine
	states := fmt.Sprintf("%s  %s  %s", m.Presence, m.Lifecycle.State, m.Readiness.State)
	show := func(c *command.Call) error {
		_, err := c.Stdout.Printf("%s  %s\n", phrase.MachineNameOrID(m.Name, m.ID), states)
		return err
	}
	return fanout.Outcome{JSONDocument: m, Description: states, PrintText: show}, nil
}

// requestProbeIfBlocked asks a blocked machine to rerun its probes, and reports whether the request reached the plane. If the
// plane refuses the request, the error is ignored: fleet wait must work with read-only access, and a blocked machine
// reruns its probes anyway.
func (w *waiter) requestProbeIfBlocked(ctx context.Context, m wire.Machine) bool {
	if m.Readiness.State != wire.Blocked || !slices.Contains(m.Agent.FeatureAnswers, wire.RequestProbe) {
		return false
	}
	select {
	case w.probeSlots <- struct{}{}:
	case <-ctx.Done():
		return false
	}
	_, err := w.client.QueueMachineRequest(ctx, m.ID, wire.RequestProbe)
	<-w.probeSlots
	return !reach.IsAgentUnreachable(err)
}
