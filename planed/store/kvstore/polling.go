package kvstore

import (
	"bytes"
	"context"
	"encoding/binary"
	"time"

	"fleet.example/fleet/planed/order"
)

// interactiveSuffix marks a machine's second record in FastPolls. A job's order therefore neither extends nor shortens the
// polling for a user, and released replicas still find the record that they know.
const interactiveSuffix = "/interactive"

// maybeStartFastPoll lets the order's machine ask often for a while, if the order belongs to a small batch.
func (s *Core) maybeStartFastPoll(t *tx, o *order.Order, now time.Time) error {
	b, err := s.batchCacheOf(t).byNumber(o.Extra.BatchNumber)
	if b == nil || !b.IsSmall() {
		return err
	}
	put := func(key string, lasts time.Duration) error {
		return t.Put(FastPolls, []byte(key), SeqKey(uint64(now.Add(lasts).UnixMilli())))
	}
	if err := put(o.Machine, order.FastPollWindow); err != nil || !b.Interactive {
		return err
	}
	return put(o.Machine+interactiveSuffix, order.InteractivePollWindow)
}

// OrderPollInterval implements store.Orders.
func (s *Core) OrderPollInterval(ctx context.Context, machine string, now time.Time) (time.Duration, error) {
	return RunWithResult(ctx, s.backend.ViewForMachineRequest, func(t Reader) (time.Duration, error) { return pollInterval(t, machine, now), nil })
}

func pollInterval(t Reader, machine string, now time.Time) time.Duration {
	interval := order.IdlePollInterval
	for _, key := range [][]byte{[]byte(machine), []byte(machine + interactiveSuffix)} {
		interval = min(interval, fastPollInterval(key, t.Get(FastPolls, key), now))
	}
	return interval
}

// fastPollInterval returns when a record from the table FastPolls lets the machine ask again, or order.IdlePollInterval if
// it is not in effect. One that is too far ahead is not, because the clock was set back.
func fastPollInterval(key, value []byte, now time.Time) time.Duration {
	if len(value) != 8 {
		return order.IdlePollInterval
	}

	lasts, longest := order.FastPollWindow, order.IdlePollInterval
	if bytes.HasSuffix(key, []byte(interactiveSuffix)) {
		lasts, longest = order.InteractivePollWindow, order.InteractivePollInterval
	}

	left := time.UnixMilli(int64(binary.BigEndian.Uint64(value))).Sub(now)
	if left <= 0 || left > 2*lasts {
		return order.IdlePollInterval
	}

	return min(order.FastPollDelay(lasts-left), longest)
}
