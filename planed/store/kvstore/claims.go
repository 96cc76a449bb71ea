package kvstore

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/history"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// ClaimOrder implements store.Orders.
func (s *Core) ClaimOrder(ctx context.Context, req store.MachineRequest, c order.Claim) (store.OrderOffer, error) {
	validity, unchanged, err := s.authenticate(ctx, req.Machine, req.Presented, req.At, req.MinInterval)
	if err != nil || !isAccepted(validity) {
		return store.OrderOffer{Validity: validity}, err
	}

	if unchanged {
		next, err := RunWithResult(ctx, s.backend.ViewMachine, func(t Reader) (time.Duration, error) { return s.emptyClaimDelay(t, req, c) })
		if next != 0 && next < max(req.MinInterval, 2*order.FastPollInterval) {
			// Refund most of the cost, so that a machine can follow the invitation but cannot ask without limit.
			s.refund(ctx, req, req.MinInterval*3/4)
		}
		if err != nil || next != 0 {
			return store.OrderOffer{Validity: validity, NextPollIn: next}, err
		}
	}

	return transactWithRefund(ctx, s, req, s.backend.Update, func(t *tx) (out store.OrderOffer, err error) {
		r, validity, err := s.useCredential(t, req.Machine, req.Presented, req.At)
		out = store.OrderOffer{Validity: validity, NextPollIn: order.IdlePollInterval}
		if err != nil || !isAccepted(validity) || r.CloneSuspected {
			return out, err
		}
		err = s.claimOrder(t, r, req, c, &out)
		return out, err
	})
}

func isAccepted(s machinecred.Validity) bool {
	return s == machinecred.Current || s == machinecred.Next
}

// emptyClaimDelay answers a claim that gets nothing and changes nothing: it returns when the machine should ask again. For
// any other claim, it returns 0.
func (s *Core) emptyClaimDelay(t Reader, req store.MachineRequest, c order.Claim) (time.Duration, error) {
	b := s.newBatchCache(t)
	queue, err := b.pacedQueue(req.Machine, req.At)
	if err != nil {
		return 0, err
	}
	work, err := b.claimHasWork(req.Machine, queue, c, req.At)
	if work || err != nil {
		return 0, err
	}
	return s.nextClaimDelay(t, queue, req, c)
}

// claimHasWork reports whether a claim would get or change something.
func (b *batchCache) claimHasWork(machine string, queue []order.QueueEntry, c order.Claim, now time.Time) (bool, error) {
	asked, err := pendingRecalls(b, machine)
	isCleanupDue := len(asked) > 0 || len(b.staleBatches()) > 0
	work := isCleanupDue || order.NextToDeliver(queue, c, now) >= 0 || len(order.RecordClaim(queue, c, now)) > 0 ||
		slices.ContainsFunc(queue, func(e order.QueueEntry) bool { return needsCleanup(&e, c, now) || e.Extra.Stop == wire.StopSent })
	return work, err
}

// ShouldClaim implements store.Orders.
func (s *Core) ShouldClaim(ctx context.Context, machine string, now time.Time) (bool, error) {
	return RunWithResult(ctx, s.backend.ViewMachine, func(t Reader) (bool, error) {
		b := s.newBatchCache(t)
		queue, err := b.pacedQueue(machine, now)
		if err != nil {
			return false, err
		}
		c := order.LikelyClaim(queue)
		work, err := b.claimHasWork(machine, queue, c, now)
		if work || err != nil || order.RetryIn(queue, now) < time.Minute { // the answer to the claim names the exact time
			return true, err
		}
		return pollsForSlot(t, machine, queue, c, now)
	})
}

// pollsForSlot reports whether the machine should ask for a batch slot between its check-ins. A machine with an interval of its
// own never does, because a person has chosen to spare its link.
func pollsForSlot(t Reader, machine string, queue []order.QueueEntry, c order.Claim, now time.Time) (bool, error) {
	if !order.AwaitsSlot(queue, c, now) {
		return false, nil
	}
	rows, err := t.Machines([]string{machine})
	return rows[machine] != nil && rows[machine].Reported.Interval == 0, err
}

// nextClaimDelay returns how long the machine should wait before it asks again.
func (s *Core) nextClaimDelay(t Reader, queue []order.QueueEntry, req store.MachineRequest, c order.Claim) (time.Duration, error) {
	polls, err := pollsForSlot(t, req.Machine, queue, c, req.At)
	if err != nil || (polls && order.ShouldFastPoll(queue, c, req.At)) {
		return order.FastPollInterval, err
	}
	next := min(order.RetryIn(queue, req.At), pollInterval(t, req.Machine, req.At))
	if polls {
		next = min(next, s.waitLists.Join(queue, c, req.At))
	}
	return max(order.FastPollInterval, next), nil
}

// needsCleanup reports whether a claim may have to change the order before it chooses one.
func needsCleanup(e *order.QueueEntry, c order.Claim, now time.Time) bool {
	mustEnd := e.Expired(now) || e.Replaced || (e.BatchClosed && !e.Claimed)
	lostGuard := e.Extra.NeedsBatches && !e.HiddenFromOldPlane
	return mustEnd || c.OmitsDelivered(e) || lostGuard
}

// cleanUp ends or takes back an order for which needsCleanup is true, if that is due.
func (s *Core) cleanUp(t *tx, e *order.QueueEntry, c order.Claim, now time.Time) (changed bool, err error) {
	o, err := orderAt(t, SeqKey(e.Number))
	if err != nil {
		return false, err
	}

	b, err := s.batchCacheOf(t).byNumber(o.Extra.BatchNumber)
	if err != nil {
		return false, err
	}

	lost := o.State == wire.OrderClaimed && c.OmitsDelivered(e)
	var events []audit.Event
	switch {
	case e.Expired(now):
		events = o.Expire(now)
	case o.State == wire.OrderRunning && c.OmitsDelivered(e) && c.SupportsRecall:
		return false, nil // see recallRunning
	case o.State == wire.OrderRunning && c.OmitsDelivered(e):
		events = o.EndWithoutReport(wire.OrderForgotten, "plane", now)
	case e.BatchClosed && (lost || !e.Claimed):
		events = b.WithdrawOrder(o, now)
	case e.Replaced:
		events = o.Withdraw(wire.OrderReplaced, "plane", now)
	case lost && o.Extra.Stop != "":
		events = o.Withdraw(wire.OrderStopped, "plane", now)
	case lost && (c.Refuses(e) || (b != nil && b.IsOrderSilent(o.Number))):
		o.Requeue() // the order has lost its slot, or must not keep it while the machine cannot start it
	case e.HiddenFromOldPlane || !e.Extra.NeedsBatches:
		return false, nil
	}

	return true, s.putOrder(t, o, events...) // this also restores a guard that a planed without batches has removed
}

// cleanUpQueue returns the machine's queue after cleanUp has run for its orders.
func (s *Core) cleanUpQueue(t *tx, req store.MachineRequest, c order.Claim) (queue []order.QueueEntry, changed bool, err error) {
	if queue, err = s.batchCacheOf(t).pacedQueue(req.Machine, req.At); err != nil {
		return nil, false, err
	}

	for i := range queue {
		if !needsCleanup(&queue[i], c, req.At) {
			continue
		}
		did, err := s.cleanUp(t, &queue[i], c, req.At)
		if err != nil {
			return nil, false, err
		}
		changed = changed || did
	}

	if changed {
		queue, err = t.cache.pacedQueue(req.Machine, req.At)
	}

	return queue, changed, err
}

func (s *Core) claimOrder(t *tx, r *machine.Row, req store.MachineRequest, c order.Claim, out *store.OrderOffer) error {
	acknowledged, err := t.applyStopReceipts(req, c.StopReceipts)
	if err != nil {
		return err
	}

	queue, changed, err := s.cleanUpQueue(t, req, c)
	if err != nil {
		return err
	}

	if out.Recalls, err = t.recallRunning(queue, c); err != nil {
		return err
	}
	for _, asked := range out.Recalls { // an order that has started is never handed out again
		c.OrderIDs = append(slices.Clip(c.OrderIDs), asked.ID)
	}

	for _, e := range order.RecordClaim(queue, c, req.At) {
		t.putExtra(e.Number, e.Extra)
	}

	if slices.Contains(r.Reported.FeatureAnswers, wire.FeatureBatches) { // another agent would never acknowledge a stop
		out.Stops = pendingStops(t, r.ID, queue)
	}

	for len(out.Stops) == 0 && out.Order == nil {
		i := order.NextToDeliver(queue, c, req.At)
		if i < 0 {
			break
		}

		changed = true
		if err := s.offerOrder(t, r, queue[i].Number, req.At, out); err != nil {
			return err
		}

		if out.Order == nil {
			queue = slices.Delete(queue, i, i+1)
			continue
		}

		t.refund = !queue[i].Claimed
		queue[i].Claimed = true
		c.OrderIDs = append(slices.Clone(c.OrderIDs), out.Order.ID)
	}

	out.HasMore = len(out.Stops) > 0 || order.NextToDeliver(queue, c, req.At) >= 0
	if out.NextPollIn, err = s.nextClaimDelay(t, queue, req, c); err != nil {
		return err
	}

	voided, dropped, err := t.collectRecalls(r.ID, c)
	if err != nil {
		return err
	}
	out.Recalls = append(out.Recalls, voided...)
	out.Recalls = out.Recalls[:min(len(out.Recalls), wire.MaxRecalls)]

	out.NeedsReceipt = dropped
	if !changed && !acknowledged && !dropped {
		return nil
	}

	return s.refreshQueueSummary(t, r.ID)
}

// offerOrder puts an order into the offer, or cancels it if the machine must not get it.
func (s *Core) offerOrder(t *tx, r *machine.Row, number uint64, now time.Time, out *store.OrderOffer) error {
	o, err := orderAt(t.Tx, SeqKey(number))
	if err != nil {
		return err
	}

	code, err := t.withholdReason(o, r)
	if err != nil {
		return err
	}

	sealed := t.Get(sealedTable(o), SeqKey(number))
	if code == "" && sealed == nil {
		// The order cannot be delivered, because its encrypted text is gone. The plane deleted the text when it
		// ended the order, and a later report from the machine reopened the order.
		code = wire.OrderPlaneRestored
	}

	if code != "" {
		return s.putOrder(t, o, o.Withdraw(code, "plane", now)...)
	}

	out.Order, out.Sealed = o, bytes.Clone(sealed)
	events := o.Claim(now)
	t.SetRenewedAt(number, now)
	s.waitLists.Leave(o)
	return errors.Join(s.putOrder(t, o, events...), s.startFastPoll(t, o, now))
}

// withholdReason returns a code that says why the order must be withheld from the machine, or "" if it can be delivered.
// This check is needed because orders are cancelled only after the change that bars them, and because older planed
// versions leave them queued.
func (t *tx) withholdReason(o *order.Order, r *machine.Row) (string, error) {
	p, ok, err := get[personRecord](t.Tx, Persons, o.Extra.EffectivePerson(o.Submitter))
	switch {
	case err != nil:
		return "", err
	case !ok || p.isLocked():
		return wire.OrderPersonLocked, nil
	case !o.Extra.NamedAt.IsZero() && o.Extra.NamedAt.Before(p.CreatedAt): // a removed person with this name submitted it
		return wire.OrderPersonLocked, nil
	case o.Owner != r.Owner, o.Extra.Disowned:
		return wire.OrderOwnerChanged, nil
	case o.Extra.Stop != "" && o.State == wire.OrderWaiting:
		return wire.OrderStopped, nil
	}

	return revocationCode(t, o.Submitter, o.Extra)
}

// transactWithRefund is like transact, but refunds the request's rate-limit charge if run sets t.refund. It is safe to
// refund requests that change an order's state: each order changes state only a few times, and quotas limit the
// number of orders.
func transactWithRefund[T any](ctx context.Context, s *Core, req store.MachineRequest, in func(context.Context, func(Tx) error) error,
	run func(*tx) (T, error)) (T, error) {
	var refund bool
	out, err := transact(ctx, s, in, func(t *tx) (T, error) {
		out, err := run(t)
		refund = t.refund
		return out, err
	})
	if err == nil && refund {
		s.refund(ctx, req, req.MinInterval)
	}
	return out, err
}

// refund returns what a read costs a machine at this minimum interval. It ignores errors: a lost refund only delays the machine.
func (s *Core) refund(ctx context.Context, req store.MachineRequest, minInterval time.Duration) {
	if minInterval <= 0 {
		return
	}
	s.backend.UpdateHot(ctx, req.Machine, req.At, func(h *Hot) LazyWrite {
		h.rateLimiter.Refund(machine.CostRead, minInterval)
		return LazyWrite{}
	})
}

// ReportOrder implements store.Orders.
func (s *Core) ReportOrder(ctx context.Context, req store.MachineRequest, id string, report *wire.OrderReport) (store.OrderReportResult, error) {
	validity, _, err := s.authenticate(ctx, req.Machine, req.Presented, req.At, req.MinInterval)
	if err != nil || !isAccepted(validity) {
		return store.OrderReportResult{Validity: validity}, err
	}

	return transactWithRefund(ctx, s, req, s.backend.UpdateMachine, func(t *tx) (out store.OrderReportResult, err error) {
		var r *machine.Row
		r, out.Validity, err = s.useCredential(t, req.Machine, req.Presented, req.At)
		if err != nil || !isAccepted(out.Validity) {
			return out, err
		}

		o, err := orderByID(t.Tx, req.Machine, id)
		if errors.Is(err, store.ErrNotFound) {
			return out, nil
		}
		if err != nil {
			return out, err
		}

		out.Order = o
		answered := report != nil && o.MayHaveRun()
		if answered {
			t.Delete(Recalls, openKey(req.Machine, o.Number))
		}

		if report != nil {
			if out.Changed, err = s.applyReport(t, o, report, r, req); err != nil {
				return out, err
			}
		}

		if out.Changed && o.Ended() && (report.Facts != nil || report.Releases != nil) {
			if err := t.recordResult(req.Machine, report, req.At); err != nil {
				return out, err
			}
		}

		// Repeat the announcement of a stop, because a planed without batches drops it when it changes the queue.
		if out.Changed || answered || (o.IsHeldByMachine() && o.Extra.Stop == wire.StopSent) {
			if err := s.refreshQueueSummary(t, req.Machine); err != nil {
				return out, err
			}
		}

		if o.State == wire.OrderWaiting {
			return out, nil
		}
		if out.Changed {
			t.refund = true
		}

		if !o.Ended() {
			out.Interval = max(req.Interval, r.Reported.Interval.Duration())
			t.renewLease(o, req.At, out.Interval)
		}

		return out, nil
	})
}

// renewLease records that a machine with this time between its check-ins still has the order.
func (t *tx) renewLease(o *order.Order, now time.Time, interval time.Duration) {
	at := now.Add(o.SilenceGrace(interval))
	t.SetRenewedAt(o.Number, at)
	var storedRenewal time.Time
	if renewal := o.RenewalInterval(interval); renewal > 0 && renewal+interval > order.Lease {
		storedRenewal = at.UTC()
	}
	if !storedRenewal.Equal(o.Extra.RenewedAt) {
		o.Extra.RenewedAt = storedRenewal
		t.putRecords(o)
	}
}

// recordResult stores the facts and the releases that came with a result.
func (t *tx) recordResult(machine string, report *wire.OrderReport, now time.Time) error {
	r, err := t.Machine(machine)
	if err != nil {
		return err
	}

	before := history.ReportOf(r)
	versions := r.Reported.Releases
	newFacts := r.RecordFacts(report.Facts)
	if r.RecordReleases(report.Releases) || newFacts {
		t.PutMachine(r)
		t.recordReport(r, before, now)
		t.indexHealth(r.ID, versions, r.Reported.Releases)
	}

	return nil
}

// applyReport writes what a report changes. An order that the machine gives back is cancelled if its batch is closed or
// a person has asked to stop it.
func (s *Core) applyReport(t *tx, o *order.Order, report *wire.OrderReport, r *machine.Row, req store.MachineRequest) (changed bool, err error) {
	now := req.At
	changed, events := o.ApplyReport(report, now)
	if o.RecordDownload(report) && !changed {
		return false, s.putOrder(t, o)
	}
	if !changed {
		return false, nil
	}

	b, err := s.batchCacheOf(t).byNumber(o.Extra.BatchNumber)
	if err != nil {
		return false, err
	}

	switch {
	case o.Ended():
		o.SetReturnCondition(report, r, b, req.MinInterval)
		if !o.Succeeded() {
			t.changeHistory(o.Machine, func(log *history.Log) { log.RecordFailedInstall(o) })
		}
		err = s.startFastPoll(t, o, now)
	case o.IsHeldByMachine():
	case b != nil && b.Closed != "":
		events = b.WithdrawOrder(o, now)
	case o.Extra.Stop != "":
		events = o.Withdraw(wire.OrderStopped, "plane", now)
	}

	err = errors.Join(err, s.putOrder(t, o, events...))
	if err == nil && o.Extra.Release != nil && o.Succeeded() {
		err = s.dropOutdatedOrders(t, o, report.Releases, now)
	}

	_, correction := wire.SplitCorrectionID(o.Extra.Batch)
	if err == nil && (o.UpdatesAgentOrMembers() || correction > 0) && o.Succeeded() {
		err = t.resolveFailuresBefore(o, now)
	}
	if err == nil && o.Replaces != "" && o.Succeeded() && !o.LacksFiles {
		err = t.resolveEarlierRuns(o, now)
	}

	return true, err
}
