package batch

import (
	"context"
	"encoding/base64"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
)

// seal encrypts the signed order for its machine.
func (e *Entry) seal() (*wire.OrderSubmission, error) {
	content := e.signed.content()
	sealed, err := e.address.Submission(e.order, content, withLists(e.lists, e.signed.signature, len(content)))
	if err == nil {
		sealed.InTurn = e.job.Work.InTurn
	}
	return sealed, err
}

// part is one request to wire.PathBatches.
type part struct {
	entries []*Entry
	orders  []wire.OrderSubmission
	bytes   int
}

// orderOverhead is more than the size of a submission's JSON without the encrypted order, in bytes.
const orderOverhead = 1 << 10

// sendInParts submits the orders as a batch. It encrypts them part by part, to save memory. After a request has failed,
// it sends no further one.
func (p *Plan) sendInParts(ctx context.Context, entries []*Entry) {
	size := len(p.request.Members)
	for _, e := range entries {
		if !p.request.Members[e.ID] {
			size++
		}
	}
	for len(entries) > 0 {
		var next part
		entries = next.fill(entries)
		if err := p.sendPart(ctx, next, size); err != nil {
			for _, e := range entries {
				e.Err = p.withRepeatHint(err)
			}
			return
		}
	}
}

// fill encrypts orders until the part is full, and returns the entries that are left.
func (next *part) fill(entries []*Entry) (left []*Entry) {
	for i, e := range entries {
		if len(next.orders) == wire.MaxBatchPart {
			return entries[i:]
		}
		sealed, err := e.seal()
		if err != nil {
			e.Err = err
			continue
		}
		next.bytes += base64.StdEncoding.EncodedLen(len(sealed.Sealed)) + orderOverhead
		if next.bytes > wire.MaxBatchPartBytes-orderOverhead {
			return entries[i:]
		}
		next.entries = append(next.entries, e)
		next.orders = append(next.orders, *sealed)
	}
	return nil
}

func (p *Plan) sendPart(ctx context.Context, next part, size int) error {
	if len(next.orders) == 0 {
		return nil
	}
	r := p.request
	client := p.by.Client
	submission := &wire.BatchSubmission{ID: r.Batch, Submitter: r.Submitter, Pacing: r.Pacing, Size: size, Round: r.Round, Orders: next.orders}
	if p.keepsAbout {
		submission.About = r.About
	}
	results, err := p.by.Results.verifySubmitted(client.SubmitBatch(ctx, submission))
	for i, e := range next.entries {
		switch {
		case err != nil:
			p.fail(e, err)
		case results[i].Error != nil:
			e.Err = client.ResultError(results[i])
		default:
			e.Order = *results[i].Order
			e.Known = results[i].Known
		}
	}
	return err
}

// sendOneByOne submits the orders to a plane that does not know batches.
func (p *Plan) sendOneByOne(ctx context.Context, entries []*Entry) {
	var group errgroup.Group
	group.SetLimit(fanout.DefaultParallel)
	for _, e := range entries {
		group.Go(func() error {
			sealed, err := e.seal()
			if err != nil {
				e.Err = err
				return nil
			}
			o, err := p.by.Results.verifyOrder(p.by.Client.SubmitOrder(ctx, sealed))
			if err != nil {
				p.fail(e, err)
				return nil
			}
			e.Order = o
			e.Known = o.State != wire.OrderWaiting
			return nil
		})
	}
	group.Wait()
}

// fail records the error of the request that carried the entry's order.
func (p *Plan) fail(e *Entry, err error) {
	e.lost = answerLost(err)
	e.Err = p.withRepeatHint(err)
}

// answerLost reports whether the plane may have carried out a request that ended with this error.
func answerLost(err error) bool {
	exit := fault.Of(err).Exit
	return exit == fault.Unreachable || exit == fault.Interrupted
}

// withRepeatHint tells the person how to complete a submission that was cut off.
func (p *Plan) withRepeatHint(err error) error {
	f := fault.Of(err)
	switch {
	case !answerLost(err):
		return err
	case p.request.Round > 0:
		return f.WithHint("the plane may have some of the orders; to see them, run: fleet order show %s", p.request.Batch)
	}
	hint := "the plane may already have the order; repeat the command with --id " + p.request.Batch + ", so that the order runs only once"
	if about := p.request.About; about != nil && about.Release != nil {
		hint = "the plane may have some of the orders; repeat the command, which leaves only those that are missing"
	}
	if f.Hint != "" {
		hint = f.Hint + "\n" + hint
	}
	return f.WithHint("%s", hint)
}
