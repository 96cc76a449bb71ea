package order

import (
	"cmp"
	"context"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// dismissTimeout limits how long fleet run spends on dismissing failures.
const dismissTimeout = 5 * time.Second

// shouldAutoDismiss reports whether a user sees the results of a plain run as they arrive. Work with phases can leave a
// machine half changed, and missing files are easy to overlook, so neither is plain.
func shouldAutoDismiss(c *factory.Call, work orderspec.Work, opts *runOptions) bool {
	isPlain := work.Phases == nil && len(opts.fetchPaths) == 0
	isJob := c.Strict || c.Factory.Identity.HasAutomationToken() || c.Factory.Identity.JobInvitation != nil
	isWatched := !opts.detach && !c.WantsJSON() && command.IsTerminal(c.Stderr)
	return isPlain && !isJob && isWatched
}

// dismissPrintedFailures dismisses the failures that the report has printed. Orders that fail later still need attention.
// It fails for a limited key, which may not dismiss orders.
func dismissPrintedFailures(ctx context.Context, client *planeclient.Client, report *fanout.Reporter) error {
	var seen []wire.Dismissal
	hasAll := true
	for _, result := range report.Results() {
		o, hasOrder := result.JSONDocument.(wire.OrderRecord)
		hasEnded := hasOrder && wire.IsEndedOrderState(o.State)
		hasAll = hasAll && hasEnded
		if hasEnded && !o.Succeeded() && o.State != wire.OrderCancelled {
			seen = append(seen, wire.Dismissal{Submitter: o.Submitter, BatchID: cmp.Or(o.Batch, o.ID), MachineID: o.Machine})
		}
	}

	if hasAll && len(seen) > 1 {
		seen = []wire.Dismissal{{Submitter: seen[0].Submitter, BatchID: seen[0].BatchID}}
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dismissTimeout)
	defer cancel()

	for _, dismissal := range seen {
		if _, err := client.DismissFailedOrders(ctx, dismissal); err != nil {
			return err
		}
	}

	return nil
}
