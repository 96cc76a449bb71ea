package order

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
)

type dismissOptions struct {
	all bool
}

func dismissCommand() *command.Command {
	opts := new(dismissOptions)
	return &command.Command{
		Name:      "dismiss",
		ArgsUsage: "ORDER…|--all",
		Summary:   "mark failed orders as needing no more attention",
		Help: `A dismissal applies to all your colleagues and is recorded in the audit log. The orders keep
their results and output, and you can still retry them. Limited keys and tokens cannot dismiss
orders.

A failure that fleet run shows you at a terminal is dismissed automatically, unless the run has
--release, --verify, --undo, --reboot or --fetch. A failure is also resolved when the same user's
next order with the same --replaces key succeeds on that machine.`,
		MaxArgs: -1,
		Flags:   command.JSONFlags(false).With(command.Bool(&opts.all, "all", "dismiss everything that fleet order ls --unresolved lists")),
		Run:     factory.AdaptRun(opts.run),
	}
}

func (opts *dismissOptions) run(ctx context.Context, c *factory.Call) error {
	if opts.all == (len(c.Args) > 0) {
		return fault.Usagef("specify either orders or --all").WithSteps(remedy.Inspect("to list them", "order", "ls", "--unresolved"))
	}

	finder, err := batchcmd.OpenFinder(c)
	if err != nil {
		return err
	}

	dismissals, err := opts.resolveDismissals(ctx, finder, c.Args)
	if err != nil {
		return err
	}

	sum := wire.Dismissed{Schema: wire.SchemaDismissed}
	for i, d := range dismissals {
		did, err := finder.Client.DismissFailedOrders(ctx, d)
		if err != nil && i > 0 && c.WantsJSON() {
			_ = c.PrintJSON(sum) // err matters more
		}
		if err != nil {
			return err
		}
		sum.Orders += did.Orders
	}

	return c.PrintResult(sum, nil, func() error {
		_, err := c.Stdout.Printf("dismissed %s\n", phrase.CountWithNoun(sum.Orders, "failed order", "failed orders"))
		return err
	})
}

// resolveDismissals looks up all arguments first, so that a mistyped one dismisses nothing.
func (opts *dismissOptions) resolveDismissals(ctx context.Context, finder *batch.Finder, words []string) (dismissals []wire.Dismissal, _ error) {
	if opts.all {
		return []wire.Dismissal{{All: true}}, nil
	}

	for _, word := range words {
		found, err := finder.Find(ctx, word)
		if err != nil {
			return nil, err
		}
		if b := found.Batch; b != nil {
			dismissals = append(dismissals, wire.Dismissal{Submitter: b.Submitter, BatchID: b.ID})
			continue
		}
		for _, o := range found.Orders {
			dismissals = append(dismissals, wire.Dismissal{Submitter: o.Submitter, BatchID: cmp.Or(o.Batch, o.ID), MachineID: o.Machine})
		}
	}

	return dismissals, nil
}
