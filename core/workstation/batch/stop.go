package batch

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/lookup"
)

// stopOrders asks machines to stop orders that they have already claimed, using one signature for all. machines[i] is
// the machine of orders[i].
//
// It returns one addressee per order, with either the plane's updated record or the reason why no request was sent. An
// old agent or a missing encryption key affects only that machine's order.
func (c *Client) stopOrders(ctx context.Context, machines []lookup.Machine, orders []wire.OrderRecord) ([]*Addressee, error) {
	addressees := make([]*Addressee, len(orders))
	for i, o := range orders {
		addressees[i] = &Addressee{Machine: machines[i], Order: o}
	}

	p := &Plan{by: c, Addressees: addressees}
	if err := p.readOlder(ctx); err != nil {
		return nil, err
	}
	if p.olderPlane {
		return nil, c.planeTooOld("--running")
	}

	for _, a := range addressees {
		if a.older {
			a.Err = tooold.Agent(a.Label(), "for --running, so the order is still running").
				WithSteps(remedy.Look("to find its session for fleet kill", "sessions", a.Label()))
		}
	}

	if err := c.findAudienceKeys(ctx, withoutError(addressees)); err != nil {
		return nil, err
	}

	now := time.Now().UTC().Truncate(time.Millisecond)
	ready := withoutError(addressees)
	if err := c.signStops(ready, now); err != nil {
		return nil, err
	}

	for part := range slices.Chunk(ready, wire.MaxBatchPart) {
		if err := c.sendStops(ctx, part, now); err != nil {
			for _, a := range part {
				a.Err = err
			}
		}
	}

	return addressees, nil
}

func (a *Addressee) stopText(now time.Time) *wire.OrderStop {
	return &wire.OrderStop{
		Schema:   wire.SchemaStopText,
		Order:    a.Order.ID,
		Machine:  a.ID,
		Audience: a.audienceKey.Audience,
		SignedAt: wire.HashedTime{Time: now},
	}
}

func (c *Client) signStops(addressees []*Addressee, now time.Time) error {
	if len(addressees) == 0 {
		return nil
	}

	for _, a := range addressees {
		text, err := a.stopText(now).Text()
		if err != nil {
			return err
		}
		a.signed.text = text
	}

	touch, err := c.Key.NeedsTouch()
	if err != nil {
		return err
	}

	return c.signTogether(addressees, "the request to stop the orders on", touch)
}

func (c *Client) sendStops(ctx context.Context, addressees []*Addressee, now time.Time) error {
	stops := make([]wire.SealedStop, len(addressees))
	for i, a := range addressees {
		var err error
		if stops[i], err = a.audienceKey.SealStop(a.stopText(now), a.signed.content(), a.signed.signature); err != nil {
			return err
		}
	}

	results, err := c.Results.verifySubmitted(c.Client.SubmitStops(ctx, stops))
	if err != nil {
		return err
	}

	for i, a := range addressees {
		a.Err = c.Client.ResultError(results[i])
		if a.Err == nil {
			a.Order = *results[i].Order
		}
	}

	return nil
}
