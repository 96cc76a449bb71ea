package order

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// simulate plays a batch whose machines ask after each check-in and when WaitList tells them to. It returns when the last
// order has ended, and how many claims were fast polls. The first check-ins are spread over "spread".
func simulate(machines, parallel int, work, spread time.Duration) (took time.Duration, fastPolls int) {
	const interval, tick = 30 * time.Second, 50 * time.Millisecond
	type box struct {
		number       uint64
		checkIn, ask time.Duration
	}

	random := rand.New(rand.NewPCG(1, 2))
	var waiting []*box
	for i := range machines {
		waiting = append(waiting, &box{uint64(i + 1), time.Duration(random.Int64N(int64(spread))), IdlePollInterval})
	}

	var waitList WaitList
	var ends []time.Duration
	pollers := (&Batch{Pacing: wire.Pacing{Parallel: parallel}}).PollersPerInterval()
	for ; len(waiting)+len(ends) > 0; took += tick {
		ends = slices.DeleteFunc(ends, func(end time.Duration) bool { return end <= took })
		waiting = slices.DeleteFunc(waiting, func(b *box) bool {
			switch {
			case took >= b.checkIn:
				b.checkIn += interval
			case took >= b.ask:
				fastPolls++
			default:
				return false
			}

			if len(ends) < parallel {
				ends = append(ends, took+work)
				waitList.Leave(&Order{SeqNumber: b.number})
				return true
			}

			queue := []QueueEntry{{OrderNumber: b.number, HoldReason: wire.OrderWaitsSlot, BatchFreesSlotSoon: true, BatchPollers: pollers, ExpiresAt: now.Add(time.Hour)}}
			b.ask = took + waitList.Join(queue, Claim{}, now.Add(took))
			return false
		})
	}

	return took, fastPolls
}

func TestWaitListLeavesNoSlotIdleAtBoundedCost(t *testing.T) {
	for _, c := range []struct {
		machines, parallel int
		work, spread       time.Duration
	}{
		{12, 2, time.Second, 30 * time.Second},
		{200, 10, time.Second, 30 * time.Second},
		{200, 10, time.Second, time.Millisecond}, // all machines check in at the same moment
		{200, 10, 20 * time.Second, 30 * time.Second},
		{200, 1, time.Second, 30 * time.Second},
		{2000, 50, time.Second, 30 * time.Second},
	} {
		took, fastPolls := simulate(c.machines, c.parallel, c.work, c.spread)
		steps := time.Duration(c.machines / c.parallel)
		if goal := c.spread + steps*(c.work+FastPollInterval); took > goal {
			t.Errorf("%+v: the batch takes %s, want at most %s", c, took, goal)
		}
		if limit := max(c.parallel, MaxSmallBatchSize) * int(took/FastPollInterval+1) * 5 / 4; fastPolls > limit {
			t.Errorf("%+v: %d invited claims in %s, want at most %d", c, fastPolls, took, limit)
		}
	}
}

func TestWaitListForgetsMachinesThatStopAsking(t *testing.T) {
	var waitList WaitList
	join := func(number uint64, gate string, at time.Time) time.Duration {
		return waitList.Join([]QueueEntry{{OrderNumber: number, HoldReason: gate, BatchFreesSlotSoon: true, BatchPollers: MaxSmallBatchSize, ExpiresAt: now.Add(time.Hour)}}, Claim{}, at)
	}
	for number := range uint64(waitersPerPoller * MaxSmallBatchSize) {
		if wait := join(number, wire.OrderWaitsSlot, now); wait >= time.Minute {
			t.Fatalf("machine %d must wait for %s", number, wait)
		}
	}

	if wait := join(999, wire.OrderWaitsSlot, now); wait != IdlePollInterval {
		t.Errorf("a full line invites a machine after %s", wait)
	}
	if wait := join(999, wire.OrderWaitsCanary, now.Add(time.Minute)); wait != FastPollInterval {
		t.Errorf("the only machine that asks must wait for %s", wait)
	}
	if wait := join(999, wire.OrderWaitsBatchPaused, now.Add(time.Minute)); wait != IdlePollInterval {
		t.Errorf("a paused batch invites a machine after %s", wait)
	}
}
