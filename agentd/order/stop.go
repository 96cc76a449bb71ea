package order

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"maps"

	"fleet.example/fleet/core/protocol/wire"
)

// pendingStop is a verified stop, and the receipt that the plane gets when the stop is carried out.
type pendingStop struct {
	*wire.OrderStop
	signer  wire.Signer
	receipt wire.StopReceipt
}

// errStopped ends the preparation of an order that a person has stopped.
var errStopped = errors.New("a user stopped the order")

// acceptStops verifies the stops of an offer, and carries out as many as it can.
func (r *Runner) acceptStops(ctx context.Context, stops []wire.SealedStop) {
	for _, sealed := range stops[:min(len(stops), wire.MaxStops)] {
		if !wire.IsOrderID(sealed.Order) {
			continue
		}

		digest := sha256.Sum256(sealed.Sealed)
		receipt := wire.StopReceipt{Order: sealed.Order, Digest: hex.EncodeToString(digest[:])}
		stop, by, err := r.Gate.AdmitStop(sealed.Order, sealed.Sealed)
		err = cmp.Or(err, checkSignerExpiry(by, r.clocks()))
		if why, isRefused := errors.AsType[*NotStarted](err); isRefused {
			r.warnOnChange("the plane sent a request to stop an order that this machine does not accept", errors.New(why.Code))
			receipt.RefusedReason = why.Code
			r.queueReceipt(receipt)
			continue
		}

		r.mu.Lock()
		if len(r.pendingStops) < maxRunning+maxRepairs+wire.MaxStops {
			r.pendingStops[Name{stop.Machine, stop.Order}] = pendingStop{stop, by, receipt}
		}
		r.mu.Unlock()
	}

	r.applyStops(ctx)
}

// applyStops carries out the pending stops. The stop of an order that is being started stays pending until the start has
// succeeded or failed. A stop that fails gets no receipt, so the plane sends it again.
func (r *Runner) applyStops(ctx context.Context) {
	r.mu.Lock()
	ready := maps.Clone(r.pendingStops)
	for n, stop := range r.pendingStops {
		if s, starts := r.starting[n]; starts {
			if !stop.signer.HasAllowlist() { // otherwise the journal must first say whose order it is
				s.cancel(errStopped)
			}
			delete(ready, n)
		} else {
			delete(r.pendingStops, n)
		}
	}
	r.mu.Unlock()

	for n, stop := range ready {
		var err error
		stop.receipt.RefusedReason, err = r.applyStop(ctx, n, stop)
		r.warnOnChange("cannot stop order "+n.ID, err)
		if err == nil {
			r.queueReceipt(stop.receipt)
		}
	}
}

// applyStop ends an order that runs, or forbids one that has not started. It returns a code if the stop does not apply.
func (r *Runner) applyStop(ctx context.Context, n Name, stop pendingStop) (refusal string, err error) {
	e, known := r.Journal.Lookup(n)
	ended := known && e.State != wire.OrderRunning && e.State != wire.OrderRefused
	switch {
	case stop.signer.HasAllowlist() && !ended && e.Signer != stop.signer.Fingerprint: // an unknown order may be another signer's
		return wire.OrderNotAllowed, nil
	case known && e.State == wire.OrderRunning && !stop.AppliesTo(e.SignedAt.Time):
		return wire.OrderExpiredCode, nil
	case known && e.State == wire.OrderRunning:
		r.Log.Info("a person has stopped an order", "order", n.ID)
		return "", r.Sessions.Stop(ctx, e.Session, stop.SignedAt.Time)
	case ended:
		r.reportAgain(n) // the plane seems to have missed the end
		return "", nil
	case stop.SignedAt.After(r.clocks().Plane.Add(wire.MaxOrderClockAhead)): // the journal would keep it for too long
		return wire.OrderSignedAhead, nil
	case !stop.AppliesTo(r.clocks().Earliest().Add(-wire.MaxOrderLifetime)): // every order that it covers has expired
		return wire.OrderExpiredCode, nil
	}

	return "", r.Journal.Forbid(stop.OrderStop)
}

// queueReceipt makes the runner send the receipt with a claim of its own.
func (r *Runner) queueReceipt(receipt wire.StopReceipt) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.receipts) < wire.MaxStops { // without a receipt, the plane sends the stop again
		r.receipts = append(r.receipts, receipt)
	}
	r.ordersAnnounced.Store(true)
}

// takeReceipts returns the receipts for a claim. If that claim is lost, the plane sends the stops again.
func (r *Runner) takeReceipts() []wire.StopReceipt {
	r.mu.Lock()
	defer r.mu.Unlock()
	receipts := r.receipts
	r.receipts = nil
	return receipts
}
