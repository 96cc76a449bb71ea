package rotate

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/rotation"
)

type drillRotateOptions struct {
	timeout time.Duration
	quiet   bool
}

func drillRotateCommand() *command.Command {
	var opts drillRotateOptions
	return &command.Command{
		Name:    "rotate",
		Summary: "rehearse a gate token rotation, and list the stragglers",
		Help: `Machines fetch and use a temporary version of the token, then return to the current one. fleet
lists the machines that did not take part, because they would delay a real rotation. The exit
code is 3 if there are any, or 8 if all of them are simply offline.

A drill never locks out a machine, so it is safe to run from cron. A second drill joins the one
that is already running.`,
		Flags: command.JSONFlags(true).
			With(command.Duration(&opts.timeout, "timeout", 10*time.Minute, "stop the drill after at most `D`"), quietFlag(&opts.quiet)),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runDrillRotate(ctx, c, opts) }),
	}
}

func runDrillRotate(ctx context.Context, c *factory.Call, opts drillRotateOptions) error {
	if opts.timeout <= 0 {
		return fault.Usagef("--timeout must be greater than 0")
	}
	plane, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}
	c = silenceIfQuiet(c, opts.quiet)

	deps := factory.RotationDeps(c, plane, client, "")
	deps.OnProgress = stepPrinter(c.Call)
	outcome, err := rotation.Drill(ctx, deps, opts.timeout)
	if err := printOutcome(c.Call, outcome, err); err != nil {
		return err
	}

	switch r := outcome.State; {
	case r.State != wire.RotationDrilled:
		return fault.New(fault.Refused, "aborted", "the drill ended early: its state is %s", r.State)
	case len(r.MissedDrill) > 0:
		count := phrase.CountWithNoun(len(r.MissedDrill), "machine or other client", "machines or other clients")
		exit := fault.Partial
		if !slices.ContainsFunc(r.MissedDrill, func(s wire.RotationStraggler) bool { return !rotation.IsAbsentMachine(s) }) {
			exit = fault.NotYet
		}
		if exit == fault.NotYet && opts.quiet {
			return &command.SilentExit{Status: exit}
		}
		return fault.New(exit, "stragglers", "%s did not take part in the drill: %s", count, rotation.StragglerNames(r.MissedDrill)).
			WithHint("a real rotation would wait for them, unless you skip them with --leave")
	}
	return nil
}
