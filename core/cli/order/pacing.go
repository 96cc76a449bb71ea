package order

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/ordering"
)

// pacingOptions holds the flags for wire.Pacing.
type pacingOptions struct {
	canary, parallel command.Share
	maxFailed        int
	// parallelTyped excludes the configuration, whose key "parallel" limits connections and must not pace a batch.
	parallelTyped  bool
	maxFailedGiven bool
}

func (o *pacingOptions) flags() command.Flags {
	return command.Flags{
		command.NumberOrPercent(&o.canary, "canary", 0, "start no other machine until `N`, or N%, have succeeded"),
		command.NumberOrPercent(&o.parallel, "parallel", 0, "run on at most `N` machines at once, or on N% (default: all)").SetOnCommandLine(&o.parallelTyped),
		command.Int(&o.maxFailed, "max-failed", 0, "cancel the rest after `N` failures; 0 means no limit").SetOutsideConfig(&o.maxFailedGiven),
	}
}

func (o *pacingOptions) check() error {
	if o.canary.N < 0 || o.maxFailed < 0 || o.parallelTyped && o.parallel.N < 1 {
		return fault.Usagef("--parallel must be at least 1, and --canary and --max-failed at least 0")
	}
	return nil
}

// paces reports whether the flags set any limit.
func (o *pacingOptions) paces() bool { return o.value(1) != wire.Pacing{} }

// value returns the pacing for a batch of this size.
func (o *pacingOptions) value(machines int) wire.Pacing {
	pacing := wire.Pacing{Canary: o.canary.Of(machines), MaxFailed: o.maxFailed}
	if o.parallelTyped {
		pacing.Parallel = o.parallel.Of(machines)
	}
	return pacing
}

// keepPercentages makes a request for an existing batch use that batch's numbers in place of percentages. A repeated
// command may select more or fewer machines, and the plane refuses another pacing.
func (o *pacingOptions) keepPercentages(ctx context.Context, client *ordering.Client, request *batch.Request) error {
	if !o.canary.Percent && !o.parallel.Percent {
		return nil
	}
	person, err := client.Person(ctx)
	if err != nil {
		return err
	}
	existing, err := client.Client.Batch(ctx, person, request.Batch)
	if err != nil && fault.Of(err).Exit != fault.NotFound {
		return err
	}
	if o.canary.Percent && existing.Pacing.Canary > 0 {
		request.Pacing.Canary = existing.Pacing.Canary
	}
	if o.parallel.Percent && existing.Pacing.Parallel > 0 {
		request.Pacing.Parallel = existing.Pacing.Parallel
	}
	return nil
}
