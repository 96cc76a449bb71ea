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
)

// drillRestoreTimeout is the extra time, beyond --timeout, that fleet allows for a drill to restore the old gate token.
const drillRestoreTimeout = 10 * time.Minute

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
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}
	c = silenceIfQuiet(c, opts.quiet)

	r, err := client.UpdateRotation(ctx, wire.MaterialGate, wire.RotationRequest{Action: wire.RotationStart, Drill: true, MaxDrillS: opts.timeout.Seconds()})
	if err != nil {
		return err
	}
	r, err = watchRotation(ctx, c.Call, client, r, opts.timeout+drillRestoreTimeout, gateRotator{})
	if err != nil {
		return explainUnfinished(c.Call, r, err)
	}

	if err := showRotation(c.Call, r); err != nil {
		return err
	}
	switch {
	case r.State != wire.RotationDrilled:
		return fault.New(fault.Refused, "aborted", "the drill ended early: its state is %s", r.State)
	case len(r.MissedDrill) > 0:
		count := phrase.CountWithNoun(len(r.MissedDrill), "machine or other client", "machines or other clients")
		exit := fault.Partial
		if !slices.ContainsFunc(r.MissedDrill, func(s wire.RotationStraggler) bool { return !isAbsentMachine(s) }) {
			exit = fault.NotYet
		}
		if exit == fault.NotYet && opts.quiet {
			return &command.SilentExit{Status: exit}
		}
		return fault.New(exit, "stragglers", "%s did not take part in the drill: %s", count, stragglerNames(r.MissedDrill)).
			WithHint("a real rotation would wait for them, unless you skip them with --leave")
	}
	return nil
}
