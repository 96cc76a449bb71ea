package batchcmd

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
)

// PacingOptions holds the flags for wire.Pacing.
type PacingOptions struct {
	canary, parallel command.CountOrPercent
	maxFailed        int
	// parallelOnCommandLine is true only if --parallel is on the command line. The "parallel" setting in the configuration
	// limits SSH connections, and must not pace a batch.
	parallelOnCommandLine bool
	MaxFailedGiven        bool
}

// Flags returns --canary, --parallel and --max-failed.
func (o *PacingOptions) Flags() command.Flags {
	return command.Flags{
		command.NumberOrPercent(&o.canary, "canary", 0, "wait for `N` machines, or N%, to succeed before starting the rest"),
		command.NumberOrPercent(&o.parallel, "parallel", 0,
			"run on at most `N` machines at a time, or on N% (default: all; with --max-failed or phases, one more after each success)").
			TrackSetOnCommandLine(&o.parallelOnCommandLine),
		command.Int(&o.maxFailed, "max-failed", 0, "cancel the rest after `N` failures; 0 means no limit").TrackSetOutsideConfig(&o.MaxFailedGiven),
	}
}

// Check returns an error for a value that is out of range.
func (o *PacingOptions) Check() error {
	isParallelInvalid := o.parallelOnCommandLine && o.parallel.N < 1
	if o.canary.N < 0 || o.maxFailed < 0 || isParallelInvalid {
		return fault.Usagef("--parallel must be at least 1, and --canary and --max-failed at least 0")
	}
	return nil
}

// HasLimits reports whether the flags set any limit.
func (o *PacingOptions) HasLimits() bool { return o.ForBatchSize(1, false) != wire.Pacing{} }

// ForBatchSize returns the pacing for a batch of this size. A change with phases stops at its first failure by default.
func (o *PacingOptions) ForBatchSize(machines int, phased bool) wire.Pacing {
	pacing := wire.Pacing{Canary: o.canary.Of(machines), MaxFailed: o.maxFailed}
	if phased && !o.MaxFailedGiven {
		pacing.MaxFailed = 1
	}
	if o.parallelOnCommandLine {
		pacing.Parallel = o.parallel.Of(machines)
	}
	return pacing
}

// ReusePercentLimits handles a resubmitted batch whose pacing is given in percent, by reusing the batch's existing
// numbers. The selector may now match a different number of machines, and the plane refuses a change of pacing.
func (o *PacingOptions) ReusePercentLimits(ctx context.Context, client *Client, request *batch.Request) error {
	if !o.canary.IsPercent && !o.parallel.IsPercent {
		return nil
	}

	person, err := client.CallerName(ctx)
	if err != nil {
		return err
	}

	existing, err := client.Client.Batch(ctx, person, request.BatchID)
	if err != nil && fault.Of(err).ExitStatus != fault.NotFound {
		return err
	}
	if o.canary.IsPercent && existing.Pacing.Canary > 0 {
		request.Pacing.Canary = existing.Pacing.Canary
	}
	if o.parallel.IsPercent && existing.Pacing.Parallel > 0 {
		request.Pacing.Parallel = existing.Pacing.Parallel
	}

	return nil
}
