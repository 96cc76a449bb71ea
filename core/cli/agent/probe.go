package agent

import (
	"context"
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/phrase"
)

type probeOptions struct {
	throughPlane bool
	timeout      time.Duration
}

var probeSpec = fanout.CommandSpec{DryRunVerb: "probe", ReadOnly: true, WaitsForMachines: true, NeedsMatch: true}

func probeCommand(via reach.Reach) *command.Command {
	var opts probeOptions
	return &command.Command{
		Name:      "probe",
		ArgsUsage: "MACHINE…|SELECTOR",
		Summary:   "check now whether anything blocks work on a machine",
		Help: `The machine runs its probes, and fleet prints each blocker and how to fix it. The exit code is 0
even if the machine is blocked; use fleet wait --for ready if you need a failure in that case.

fleet connects to the machine over SSH. Without a link, or with --request, it sends the request
through the plane and waits for the machine's next check-ins.`,
		MaxArgs: -1,
		Flags: command.JSONFlags(true).With(
			command.Bool(&opts.throughPlane, "request", "ask through the plane, even if the machine has a link"),
			command.Duration(&opts.timeout, "timeout", planeops.DefaultAnswerTimeout, "give up on a machine after `D`; 0 means no limit"),
		).With(probeSpec.Flags()...),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runProbe(ctx, c, via, opts) }),
	}
}

func runProbe(ctx context.Context, c *factory.Call, via reach.Reach, opts probeOptions) error {
	selection, err := probeSpec.ParseSelection(c.Call)
	if err != nil {
		return err
	}

	machines, err := selection.ResolveMachines(ctx, c, via.Find)
	if err != nil {
		return err
	}

	probe := func(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
		if one.Link == nil || opts.throughPlane {
			return probeThroughPlane(ctx, one, opts.timeout)
		}
		return probeOverSSH(ctx, one, via, opts.timeout)
	}

	return selection.RunEach(ctx, c, machines, probe, nil)
}

func probeOverSSH(ctx context.Context, one *fanout.MachineCall, via reach.Reach, limit time.Duration) (fanout.Outcome, error) {
	agent, err := via.OpenAgentFor(ctx, one)
	if err != nil {
		return fanout.Outcome{}, err
	}
	defer agent.Close()

	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}

	status, err := agent.RunProbes(ctx)
	if err != nil {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			err = fault.New(fault.NotYet, "not_yet", "%s did not respond within %v", one.DisplayName(), limit)
		}
		return fanout.Outcome{}, err
	}

	readiness := wire.MachineReadiness{State: wire.ReadinessUnknown, Blockers: status.Blockers}
	if slices.ContainsFunc(status.Blockers, wire.Blocker.Blocks) {
		readiness.State = wire.Blocked
	} else if status.Probed {
		readiness.State = wire.Ready
	}

	return probeOutcome(one, readiness), nil
}

func probeThroughPlane(ctx context.Context, one *fanout.MachineCall, limit time.Duration) (fanout.Outcome, error) {
	_, plane, err := one.Call.Factory.ConnectPlane()
	if err != nil {
		return fanout.Outcome{}, err
	}

	if err := planeops.RequireSupportedAgent(ctx, plane, one.ID); err != nil {
		return fanout.Outcome{}, err
	}

	latest, err := plane.QueueMachineRequest(ctx, one.ID, wire.RequestProbe)
	if err != nil {
		return fanout.Outcome{}, err
	}

	answered := func(m wire.Machine) bool { return m.Requests.ProbeRequestedAt == nil }
	fetch := func(ctx context.Context) (wire.Machine, error) {
		var err error
		latest, err = plane.Machine(ctx, one.ID)
		return latest, err
	}

	if err := planeops.AwaitAnswer(ctx, one, latest, limit, answered, fetch); err != nil {
		return fanout.Outcome{}, err
	}

	return probeOutcome(one, latest.Readiness), nil
}

func probeOutcome(one *fanout.MachineCall, r wire.MachineReadiness) fanout.Outcome {
	doc := wire.ProbeReport{Schema: wire.SchemaProbed, Machine: one.ID, ReadinessState: r.State, Blockers: append([]wire.Blocker{}, r.Blockers...)}
	for i, b := range doc.Blockers {
		doc.Blockers[i].Remedy = fault.FillMachineName(b.Remedy, command.Quote(one.DisplayName()))
	}

	return fanout.Outcome{JSONDocument: doc, Description: phrase.Sanitize(phrase.DescribeReadiness(r)), PrintText: func(c *command.Call) error {
		w, flush := c.Stdout.Buffered()
		w.Printf("%s  %s\n", one.DisplayName(), r.State)
		termtable.PrintBlockers(w, one.DisplayName(), one.Call.Factory.SSHDestinationOf(one.ID), r.Blockers)
		return flush()
	}}
}
