package batch

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
)

// Stop asks the machines to end orders that they have claimed, with one signature. Element i of machines belongs to
// order i. It returns one entry for each order, with the plane's record or with the reason why no stop was sent. An
// older agent or a missing address does not keep the other orders from being stopped.
func (s *Submitter) Stop(ctx context.Context, machines []fanout.Machine, orders []wire.OrderRecord) ([]*Entry, error) {
	entries := make([]*Entry, len(orders))
	for i, o := range orders {
		entries[i] = &Entry{Machine: machines[i], Order: o}
	}
	p := &Plan{by: s, Entries: entries}
	if err := p.markOlder(ctx); err != nil {
		return nil, err
	}
	if p.olderPlane {
		return nil, s.planeTooOld("--running")
	}
	for _, e := range entries {
		if e.older {
			e.Err = tooold.Agent(e.Label(), "for --running, so the order goes on").
				WithHint("fleet sessions %s shows its session, and fleet kill ends it", command.Quote(e.Label()))
		}
	}
	if err := s.findAddresses(ctx, withoutError(entries)); err != nil {
		return nil, err
	}
	now := time.Now().UTC().Truncate(time.Millisecond)
	ready := withoutError(entries)
	if err := s.signStops(ready, now); err != nil {
		return nil, err
	}
	for part := range slices.Chunk(ready, wire.MaxBatchPart) {
		if err := s.sendStops(ctx, part, now); err != nil {
			for _, e := range part {
				e.Err = err
			}
		}
	}
	return entries, nil
}

func (e *Entry) stop(now time.Time) *wire.OrderStop {
	return &wire.OrderStop{Schema: wire.SchemaStopText, Order: e.Order.ID, Machine: e.ID, Audience: e.address.Audience, SignedAt: wire.HashedTime{Time: now}}
}

func (s *Submitter) signStops(entries []*Entry, now time.Time) error {
	if len(entries) == 0 {
		return nil
	}
	for _, e := range entries {
		text, err := e.stop(now).Text()
		if err != nil {
			return err
		}
		e.signed.text = text
	}
	touch, err := s.Key.NeedsTouch()
	if err != nil {
		return err
	}
	return s.signTogether(entries, "the request to end the orders of", touch)
}

func (s *Submitter) sendStops(ctx context.Context, entries []*Entry, now time.Time) error {
	stops := make([]wire.SealedStop, len(entries))
	for i, e := range entries {
		var err error
		if stops[i], err = e.address.SealStop(e.stop(now), e.signed.content(), e.signed.signature); err != nil {
			return err
		}
	}
	results, err := s.Results.verifySubmitted(s.Client.SubmitStops(ctx, stops))
	if err != nil {
		return err
	}
	for i, e := range entries {
		e.Err = s.Client.ResultError(results[i])
		if e.Err == nil {
			e.Order = *results[i].Order
		}
	}
	return nil
}
