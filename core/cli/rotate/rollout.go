package rotate

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/rotation"
)

// This file holds the flags and the output that fleet rotate gate, url and ca have in common.

// defaultRolloutTimeout is the default value for --timeout.
const defaultRolloutTimeout = 15 * time.Minute

type rolloutOptions struct {
	statusOnly, resume, abort bool
	quiet                     bool
	skipMachines              []string
	timeout                   time.Duration
	timeoutSet                bool
	toFlagSet                 bool // --to is given; only signedRotationOptions declares that flag
}

func (o *rolloutOptions) flags() command.Flags {
	return command.Flags{
		command.Bool(&o.statusOnly, "status", "show the current or last rotation without changing anything"),
		command.Bool(&o.resume, "resume", "wait for the current rotation instead of starting a new one"),
		command.Bool(&o.abort, "abort", "return to the previous version"),
		command.Strings(&o.skipMachines, "leave", "do not wait for `MACHINE`, an exact ID or name, or a selector such as kind=laptop; more can follow as arguments"),
		quietFlag(&o.quiet),
		command.Duration(&o.timeout, "timeout", defaultRolloutTimeout, "give up after `D`; 0 means no limit").TrackSet(&o.timeoutSet),
	}
}

func (o rolloutOptions) check(c *command.Call, kind string) error {
	modes := 0
	for _, set := range []bool{o.statusOnly, o.resume, o.abort} {
		if set {
			modes++
		}
	}

	startsRotation := modes == 0 && len(o.skipMachines) == 0
	switch {
	case len(c.Args) > 0 && len(o.skipMachines) == 0:
		return fault.Usagef("unexpected argument %q: specify machines with --leave", c.Args[0])
	case modes > 1:
		return fault.Usagef("use only one of --status, --resume and --abort")
	case modes > 0 && o.toFlagSet:
		return fault.Usagef("--to cannot be used with --status, --resume or --abort")
	case startsRotation && kind != wire.MaterialGate && !o.toFlagSet:
		return fault.Usagef("--to is missing").WithHint("fleet rotate %s --status shows the current or last rotation", phrase.RotateSubcommand(kind))
	case len(o.skipMachines) > 0 && (o.statusOnly || o.abort):
		return fault.Usagef("--leave has no effect with --status or --abort")
	case o.statusOnly && o.quiet:
		return fault.Usagef("--quiet has no effect with --status")
	case o.statusOnly && o.timeoutSet:
		return fault.Usagef("--timeout has no effect with --status")
	}

	for _, name := range o.namesToSkip(c) {
		if err := rotation.CheckSkipped(name); err != nil {
			return err
		}
	}

	return nil
}

// namesToSkip returns the machines and endpoints that the rotation should not wait for: the values of --leave, and the
// arguments.
func (o rolloutOptions) namesToSkip(c *command.Call) []string {
	return slices.Concat(o.skipMachines, c.Args)
}

// request returns the rotation that the flags ask for. Without --to or --abort, fleet rotate url and ca resume one.
func (o rolloutOptions) request(c *command.Call, kind string) rotation.Request {
	req := rotation.Request{Kind: kind, Skip: o.namesToSkip(c), Timeout: o.timeout}
	lacksValue := kind != wire.MaterialGate && !o.toFlagSet
	switch {
	case o.abort:
		req.Action = rotation.Abort
	case o.resume, lacksValue:
		req.Action = rotation.Resume
	}
	return req
}

// runAndPrint runs a rotation, or only shows it for --status.
func (o rolloutOptions) runAndPrint(ctx context.Context, c *command.Call, deps rotation.Deps, req rotation.Request) (rotation.Outcome, error) {
	if o.statusOnly {
		r, err := deps.Client.MaterialRotation(ctx, req.Kind)
		if err != nil {
			return rotation.Outcome{}, err
		}
		return rotation.Outcome{}, showRotation(c, r)
	}

	deps.OnProgress = stepPrinter(c)
	outcome, err := rotation.Run(ctx, deps, req)
	return outcome, printOutcome(c, outcome, err)
}

// stepPrinter returns a rotation.Deps.OnProgress that prints each step once.
func stepPrinter(c *command.Call) func(wire.MaterialRotation) error {
	var last string
	return func(r wire.MaterialRotation) error {
		step := describeRotationStep(r)
		if step == last {
			return nil
		}

		last = step
		if c.JSONLines {
			return c.PrintJSON(r)
		}
		if !c.JSON {
			c.Notef("%s", step)
		}
		return nil
	}
}

// printOutcome shows how far a rotation got, and returns the error that ends the command.
func printOutcome(c *command.Call, outcome rotation.Outcome, failure error) error {
	r := outcome.State
	if r == nil {
		return failure
	}
	if r.State == wire.RotationDone && !c.WantsJSON() {
		c.Notef("earlier backups do not include this rotation; if you installed the server with planed setup, run: sudo planed backup --server")
	}

	if !outcome.IsCurrent {
		if c.WantsJSON() { // R59
			c.PrintJSON(*r) // a failed write must not hide the failure
		}
		return failure
	}

	if err := showRotation(c, *r); err != nil {
		return err
	}
	if r.State != wire.RotationRunning {
		return failure
	}
	return fault.Of(failure).
		WithHint("fleet rotate %s --resume keeps waiting; --leave skips a straggler; --abort returns to the previous version", phrase.RotateSubcommand(r.Kind))
}
