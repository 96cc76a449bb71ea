package order

import (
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

// verifyAndApplyStops verifies the stops of an offer, and carries out as many as it can.
func (r *Runner) verifyAndApplyStops(ctx context.Context, stops []wire.SealedStop) {
	for _, sealed := range stops[:min(len(stops), wire.MaxStops)] {
		if !wire.IsOrderID(sealed.OrderID) {
			continue
		}

		digest := sha256.Sum256(sealed.Sealed)
		receipt := wire.StopReceipt{OrderID: sealed.OrderID, SealedStopDigest: hex.EncodeToString(digest[:])}
		stop, by, err := r.Gate.OpenAndVerifyStop(sealed.OrderID, sealed.Sealed)
		if err == nil {
			err = checkSignerExpiry(by, r.clocks())
		}
		if why, isRefused := errors.AsType[*NotStartedError](err); isRefused {
			r.warnOnChange("the plane sent a request to stop an order that this machine does not accept", errors.New(why.Code))
			receipt.RefusedReason = why.Code
			r.queueStopReceipt(receipt)
			continue
		}

		r.mu.Lock()
		if len(r.pendingStops) < maxRunning+maxRepairs+wire.MaxStops {
			r.pendingStops[JournalKey{stop.Machine, stop.OrderID}] = pendingStop{stop, by, receipt}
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
				s.cancelPreparation(errStopped)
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
		r.warnOnChange("cannot stop order "+n.OrderID, err)
		if err == nil {
			r.queueStopReceipt(stop.receipt)
		}
	}
}

// applyStop ends an order that runs, or forbids one that has not started. It returns a code if the stop does not apply.
func (r *Runner) applyStop(ctx context.Context, n JournalKey, stop pendingStop) (refusal string, err error) {
	e, known := r.Journal.Lookup(n)
	ended := known && e.State != wire.OrderRunning && e.State != wire.OrderRefused
	switch {
	case stop.signer.HasAllowlist() && !ended && e.LimitedSigner != stop.signer.Fingerprint: // an unknown order may be another signer's
		return wire.OrderNotAllowed, nil
	case known && e.State == wire.OrderRunning && !stop.AppliesTo(e.SignedAt.Time):
		return wire.OrderExpiredCode, nil
	case known && e.State == wire.OrderRunning:
		r.Log.Info("a person has stopped an order", "order", n.OrderID)
		return "", r.Sessions.Stop(ctx, e.SessionID, stop.SignedAt.Time)
	case ended:
		r.queueStatusResend(n) // the plane seems to have missed the end
		return "", nil
	case stop.SignedAt.After(r.clocks().Plane.Add(wire.MaxOrderClockAhead)): // the journal would keep it for too long
		return wire.OrderSignedAhead, nil
	case !stop.AppliesTo(r.clocks().Earliest().Add(-wire.MaxOrderLifetime)): // every order that it covers has expired
		return wire.OrderExpiredCode, nil
	}

	return "", r.Journal.ForbidStart(stop.OrderStop)
}

// queueStopReceipt makes the runner send the receipt with a claim of its own.
func (r *Runner) queueStopReceipt(receipt wire.StopReceipt) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.stopReceipts) < wire.MaxStops { // without a receipt, the plane sends the stop again
		r.stopReceipts = append(r.stopReceipts, receipt)
	}
	r.ordersMayBeWaiting.Store(true)
}

// takeStopReceipts returns the receipts for a claim. If that claim is lost, the plane sends the stops again.
func (r *Runner) takeStopReceipts() []wire.StopReceipt {
	r.mu.Lock()
	defer r.mu.Unlock()
	receipts := r.stopReceipts
	r.stopReceipts = nil
	return receipts
}
