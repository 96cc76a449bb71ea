package batch

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// The depot may hold the only copy of a fetched file. So unlike uploads, fetched files are freed only when a user asks
// for it, and only after all the orders that the user named have finished (R39).

// removerLifetime outlasts the command, and the hour by which the depot's clock may differ.
const removerLifetime = 3 * time.Hour

// AllAttemptsIfFinished returns the orders that may have uploaded fetched files. For a batch, those include the attempts that
// a retry replaced. It returns an error unless all orders have finished.
func (f *Finder) AllAttemptsIfFinished(ctx context.Context, found *FoundOrders) ([]wire.OrderRecord, error) {
	isUnfinished := func(o wire.OrderRecord) bool { return !wire.IsEndedOrderState(o.State) }
	if slices.ContainsFunc(found.Orders, isUnfinished) {
		return nil, fault.New(fault.NotYet, "not_yet", "%s has not finished; nothing was freed", found.OrderArg).
			WithSteps(
				remedy.Inspect("to see which orders remain", "order", "show", found.OrderArg),
				remedy.Fix("to give up on those that are waiting", "order", "cancel", found.OrderArg),
			)
	}

	attempts := slices.Clone(found.Orders)
	b := found.Batch
	if b == nil || b.Round == 0 {
		return attempts, nil
	}

	filter := wire.OrderFilter{Submitter: b.Submitter, SubmittedSince: b.SubmittedAt}
	err := f.VerifyingClient.EachOrder(ctx, filter, func(o wire.OrderRecord, _ int) error {
		if o.Batch == b.ID && o.WasRetried {
			attempts = append(attempts, o)
		}
		return nil
	})
	return attempts, err
}

// NewFetchedFilesRemover asks the built-in depot for the right to delete fetched files. It signs a new request instead of
// using a stored delete token, so that it also works for a job that starts with an empty home directory.
func (c *Client) NewFetchedFilesRemover(ctx context.Context) (depot.FetchedFilesRemover, error) {
	builtIn, isBuiltIn := c.Depot.BuiltIn()
	if !isBuiltIn {
		return depot.FetchedFilesRemover{}, fault.New(fault.Refused, "no_depot", "freeing fetched files requires the built-in depot").
			WithSteps(remedy.Inspect("in an S3 bucket, your lifecycle rule deletes them; see", "help", "depot"))
	}

	need, err := withKeySigner(c.Progress, c.SigningKey, depot.ReserveOptions{Until: time.Now().Add(removerLifetime)})
	if err != nil {
		return depot.FetchedFilesRemover{}, err
	}
	remover, err := builtIn.NewFetchedFilesRemover(ctx, need)
	return remover, localstate.WrapDepotError(err)
}
