package agentcmd

import (
	"context"
	"errors"
	"slices"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

func probeCommand(via reach.Reach) *command.Command {
	spec := fanout.Spec{Does: "probe"}
	return &command.Command{Name: "probe", Args: "MACHINE|SELECTOR", Summary: "check now whether something blocks work on a machine", Max: 1,
		Help: `The machine runs its probes, and fleet prints the blockers with their remedies. The exit code is 0
even if the machine is blocked. fleet wait --for ready fails in that case.

fleet reaches the machine over SSH. Without a link, or with --request, fleet asks through the plane
and waits for the machine's next checks.`,
		Flags: append(append(command.JSONFlags(true),
			command.Bool(nil, "request", "ask through the plane, even if the machine has a link"),
			command.Duration(nil, "timeout", ask.AnswerWait, "give up on a machine after `D`; 0 means no limit")), spec.Flags()...),
		Run: func(ctx context.Context, c *command.Call) error {
			sel, err := spec.Parse(c)
			if err != nil {
				return err
			}
			machines, err := sel.Machines(ctx, c, via.Find)
			if err != nil {
				return err
			}
			return sel.Each(ctx, c, machines, func(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
				if o.Link == nil || c.Bool("request") {
					return probeThroughPlane(ctx, o)
				}
				return reach.PerAgent(via, probeOverSSH)(ctx, o)
			}, nil)
		}}
}

func probeOverSSH(ctx context.Context, o *fanout.One, _ reach.Target, a *agentclient.Client) (fanout.Outcome, error) {
	limit := o.Span("timeout")
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	s, err := a.Probe(ctx)
	if err != nil {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			err = fault.New(fault.NotYet, "not_yet", "%[2]s has not answered within %[1]v", limit, o.Label())
		}
		return fanout.Outcome{}, err
	}
	r := wire.MachineReadiness{State: wire.ReadinessUnknown, Blockers: s.Blockers}
	if slices.ContainsFunc(s.Blockers, wire.Blocker.Blocks) {
		r.State = wire.Blocked
	} else if s.Probed {
		r.State = wire.Ready
	}
	return probed(o, r), nil
}

func probeThroughPlane(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
	var m wire.Machine
	err := ask.OnPlane(o.Call, func(p *planeclient.Client) (err error) {
		if err := ask.RequireAnswers(ctx, p, o.ID, wire.RequestProbe); err != nil {
			return err
		}
		if m, err = p.Ask(ctx, o.ID, wire.RequestProbe); err != nil {
			return err
		}
		return ask.AwaitAnswer(ctx, o, m, o.Span("timeout"), func(m wire.Machine) bool { return m.Requests.Probe == nil }, func(ctx context.Context) (wire.Machine, error) {
			m, err = p.Machine(ctx, o.ID)
			return m, err
		})
	})
	if err != nil {
		return fanout.Outcome{}, err
	}
	return probed(o, m.Readiness), nil
}

func probed(o *fanout.One, r wire.MachineReadiness) fanout.Outcome {
	doc := wire.Probed{Schema: wire.SchemaProbed, Machine: o.ID, State: r.State, Blockers: append([]wire.Blocker{}, r.Blockers...)}
	return fanout.Outcome{Document: doc, Words: view.Clean(view.ReadinessWords(r)), Show: func(c *command.Call) error {
		w, flush := c.Stdout.Buffered()
		w.Printf("%s  %s\n", o.Label(), r.State)
		view.PrintBlockers(w, o.Label(), r.Blockers)
		return flush()
	}}
}
