package notify

import (
	"context"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
)

func (p *plane) Batch(context.Context, string, string, machine.Requester, time.Time) (wire.Batch, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.batch, nil
}

// fail ends an order of p.batch with exit code 7.
func (p *plane) fail(id string) {
	p.locked(func() {
		p.batch.Counts.Failed++
		p.orders = append(p.orders, &order.Order{SeqNumber: uint64(len(p.orders)), Machine: "web", ID: id, Submitter: p.batch.Submitter,
			State: wire.OrderDone, Exit: new(7), EndedAt: time.Now(), Extra: order.Extra{Batch: p.batch.ID, RetryRound: p.batch.Round}})
	})
}

func newBatch(size int) wire.Batch {
	return wire.Batch{ID: "nightly", Submitter: "dana", State: wire.BatchActive, Size: size, Counts: wire.BatchCounts{All: size}}
}

func TestBatchIsReportedOnceForEachRound(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.locked(func() { p.batch = newBatch(50) })
		p.fail("a")
		p.expect(time.Minute)
		p.fail("b")
		p.expect(70*time.Second, "batch nightly of dana failed on 2 of 50 machines, first on web: exit code 7")
		p.stop()
		p.start()
		p.fail("c")
		p.expect(time.Hour)

		p.locked(func() {
			p.batch.Round, p.batch.Counts.Failed = 1, 0
			p.batch.State, p.batch.EndedAt = wire.BatchFailed, wire.TimeOrNil(time.Now())
		})
		p.fail("a.r1")
		p.expect(10*time.Second, "batch nightly of dana failed on 1 of 50 machines, first on web: exit code 7; the rest is cancelled")
	})
}

func TestBatchOfOneMachineIsReportedAsOrder(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.locked(func() { p.batch = newBatch(1) })
		p.fail("a")
		p.expect(10*time.Second, "order a failed on web: exit code 7")
	})
}

// selects reports whether the filter selects the order.
func selects(id, batch string, o *order.Order) bool {
	return slices.Contains([]string{"", o.ID}, id) && slices.Contains([]string{"", o.Extra.Batch}, batch)
}

func TestFailureThatUserWatchedIsNotReported(t *testing.T) {
	for _, size := range []int{1, 50} {
		withPlane(t, func(p *plane) {
			p.locked(func() { p.batch = newBatch(size) })
			p.fail("typo")
			p.locked(func() {
				p.orders[0].Extra.Kind = wire.KindRun
				p.batch.EndedAt = wire.TimeOrNil(time.Now())
			})
			p.expect(15 * time.Second)
			p.locked(func() { p.orders[0].Extra.FailureResolved = true })
			p.expect(time.Hour)
		})
	}
}

func TestUnattendedRunIsReported(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.locked(func() { p.batch = newBatch(1) })
		p.fail("a")
		p.locked(func() { p.orders[0].Extra.Kind = wire.KindRun })
		p.expect(30*time.Second, "order a failed on web: exit code 7")
	})
}

func TestFailureAfterDismissalIsReported(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.locked(func() { p.batch = newBatch(50) })
		p.fail("watched")
		p.locked(func() { p.orders[0].Extra.FailureResolved = true })
		p.expect(time.Hour)
		p.fail("laptop")
		p.expect(3*time.Minute, "batch nightly of dana failed on 2 of 50 machines, first on web: exit code 7")
	})
}
