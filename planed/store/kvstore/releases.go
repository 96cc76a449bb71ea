package kvstore

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// ReleaseOrders has only the versions that a machine lacks. Reading it therefore costs nothing for the builds of a month
// that the machines have installed or skipped.

func versionsPrefix(machine, release string) []byte { return []byte(machine + release + "/") }

func versionPrefix(extra order.Extra) []byte {
	return binary.BigEndian.AppendUint64(versionsPrefix(extra.Machine, extra.Release.Name), uint64(extra.Release.Number))
}

// versionKey gives an order with order.RankOther a place of its own, so that it hides no other order.
func versionKey(extra order.Extra) []byte {
	if extra.Rank == order.RankOther {
		return append(versionPrefix(extra), SeqKey(extra.BatchNumber)...)
	}
	return versionPrefix(extra)
}

// unlistVersion takes an order out of ReleaseOrders, if it is there.
func (t *tx) unlistVersion(number uint64, extra order.Extra) {
	if extra.Release != nil && bytes.Equal(t.Get(ReleaseOrders, versionKey(extra)), SeqKey(number)) {
		t.Delete(ReleaseOrders, versionKey(extra))
	}
}

func batchAbouts(t Reader, batches []*order.Batch) (map[uint64]*wire.BatchAbout, error) {
	var keys [][]byte
	for _, b := range batches {
		keys = append(keys, SeqKey(b.Number))
	}

	t.PrefetchKeys(BatchAbouts, keys)
	abouts := map[uint64]*wire.BatchAbout{}
	for i, b := range batches {
		about, _, err := get[*wire.BatchAbout](t, BatchAbouts, string(keys[i]))
		if err != nil {
			return nil, err
		}
		abouts[b.Number] = about
	}

	return abouts, nil
}

// putAbout stores what a new batch is for. about can be nil.
func (t *tx) putAbout(b *order.Batch, about *wire.BatchAbout) error {
	if about == nil {
		return nil
	}

	t.Put(BatchAbouts, SeqKey(b.Number), mustJSON(about))
	if about.Release == nil || about.RepeatsVersion() {
		return nil
	}

	r, known, err := get[order.Release](t, Releases, about.Release.Name)
	if err != nil {
		return err
	}

	if !known {
		if hasRoom, err := t.makeRoomForRelease(b.Managed); !hasRoom {
			return err
		}
	}

	r.RecordBatch(b, *about)
	return t.Put(Releases, []byte(about.Release.Name), mustJSON(r))
}

// makeRoomForRelease applies order.MaxReleases. A managed release makes room only for another one.
func (t *tx) makeRoomForRelease(managed bool) (hasRoom bool, err error) {
	var first *order.Release
	n := 0
	err = each(t, Releases, func(_ string, r order.Release) error {
		n++
		if first == nil || r.EvictsBefore(first) {
			first = &r
		}
		return nil
	})

	switch {
	case err != nil || n < order.MaxReleases:
		return err == nil, err
	case first.Managed && !managed:
		return false, nil
	}

	t.Delete(Releases, []byte(first.Latest.Release.Name))
	return true, nil
}

// updateReleaseStatus tells the release of a batch that is about to be written whether the batch is good, if that has changed.
func (t *tx) updateReleaseStatus(b *order.Batch) error {
	good := b.VersionEstimate() == order.VersionGood
	if good == b.Listed {
		return nil
	}

	b.Listed = good
	about, described, err := get[wire.BatchAbout](t, BatchAbouts, string(SeqKey(b.Number)))
	if !described {
		return err
	}

	r, known, err := get[order.Release](t, Releases, b.Release.Name)
	if !known {
		return err
	}

	r.UpdateGood(b, about, good)
	return t.Put(Releases, []byte(b.Release.Name), mustJSON(r))
}

// stopCatchingUp cancels the batches that hand out the version of a closed batch, which is no longer good.
func (s *Core) stopCatchingUp(ctx context.Context, number uint64, now time.Time) error {
	followers, err := view(ctx, s, func(t Reader) (numbers []uint64, err error) {
		closed, err := s.newBatchCache(t).byNumber(number)
		if closed == nil || !closed.RevokesVersion() {
			return nil, err
		}

		err = t.Scan(Batches, Range{}, func(k, v []byte) error {
			if !bytes.Contains(v, []byte(`"catches_up":true`)) && !bytes.Contains(v, []byte(`"promotion":`)) {
				return nil
			}
			b, err := decodeBatch(k, v)
			if err == nil && b.MustCloseWith(closed) {
				numbers = append(numbers, b.Number)
			}
			return err
		})

		return numbers, err
	})

	for _, follower := range followers {
		stopped := s.update(ctx, func(t *tx) error {
			b, err := s.batchCacheOf(t).byNumber(follower)
			if b == nil {
				return err
			}
			t.cache.changed[follower] = true
			return t.Append(b.Cancel(machine.Requester{Actor: "plane"}, now)...)
		})
		_, emptied := s.cancelWaitingOrders(ctx, follower, now)
		err = errors.Join(err, stopped, emptied)
	}

	return err
}

// latestOrders returns the numbers of the orders that decide whether the latest version of a release is good.
func latestOrders(t Reader) (map[uint64]bool, error) {
	var batches []uint64
	err := each(t, Releases, func(_ string, r order.Release) error {
		if !r.Latest.Release.IsRemoval() {
			batches = append(batches, r.Batch, r.Promoting)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	orders := map[uint64]bool{}
	for _, batch := range batches {
		numbers, err := numbersUnder(t, BatchOrders, SeqKey(batch))
		if err != nil {
			return nil, err
		}
		for _, number := range numbers {
			orders[number] = true
		}
	}

	return orders, nil
}

// storeVersion writes the new order of a release, and cancels the orders that it replaces.
func (n *submission) storeVersion(o *order.Order, events []audit.Event) error {
	t := n.t
	if n.since == 0 {
		r, _, err := get[order.Release](t, Releases, o.Extra.Release.Name)
		if err != nil {
			return err
		}
		n.since = r.Since
	}

	o.Extra.ReleaseSince = n.since
	o.Extra.Rank = order.RankOf(n.by, o)
	onDisk := n.rows[o.Machine].VersionOnDisk(o.Extra.Release.Name)
	o.Extra.HadRelease = onDisk != 0
	o.Extra.Repeats = onDisk == o.Extra.Release.Number
	if o.Extra.Basis != nil && n.About != nil && n.About.Ring != nil {
		o.Extra.Selector = releasestate.PickOrderSelector(n.About.Ring.Scopes, n.rows[o.Machine].Labels, o.Extra.Basis.Urgent)
	}

	t.Put(ReleaseOrders, versionKey(o.Extra), SeqKey(o.Number))
	if err := n.ledger.putOrder(t, o, events...); err != nil {
		return err
	}

	t.cache.rows[o.Machine] = n.rows[o.Machine] // saves a query for each order
	queue, err := t.cache.pacedQueue(o.Machine, n.now)
	if err != nil {
		return err
	}

	// A late order of an earlier version stays until the next claim, so that the answer to this submission is true.
	replaced := slices.DeleteFunc(queue, func(e order.QueueEntry) bool { return !e.Replaced || e.Number == o.Number })
	withdraw := func(old *order.Order) []audit.Event { return old.Withdraw(wire.OrderReplaced, n.by.Actor, n.now) }
	return errors.Join(n.ledger.changeOrders(t, replaced, withdraw), n.ledger.refreshQueueSummary(t, o.Machine))
}

// dropOutdatedOrders cancels and unlists the orders that the success of a release's order has outdated.
func (s *Core) dropOutdatedOrders(t *tx, o *order.Order, reported []wire.MachineRelease, now time.Time) error {
	confirmed := o.ConfirmedBy(reported)
	if !confirmed && (o.Extra.Rank == order.RankOther || !o.Extra.Release.IsRemoval()) {
		t.unlistVersion(o.Number, o.Extra)
		return nil
	}

	if confirmed && o.Extra.Rank == order.RankManager {
		if err := t.markProven(o.Extra.Release); err != nil {
			return err
		}
	}

	withdraw := func(old *order.Order) []audit.Event { return old.Withdraw(wire.OrderReplaced, "plane", now) }
	if _, err := s.endMachineOrders(t, o.Machine, o.Outdates, withdraw); err != nil {
		return err
	}

	own := versionPrefix(o.Extra)
	var outdated [][]byte
	err := t.Scan(ReleaseOrders, Range{Prefix: versionsPrefix(o.Machine, o.Extra.Release.Name)}, func(k, _ []byte) error {
		if bytes.Compare(k[:len(own)], own) <= 0 {
			outdated = append(outdated, bytes.Clone(k))
		}
		return nil
	})

	for _, k := range outdated {
		t.Delete(ReleaseOrders, k)
	}

	return err
}

// markProven raises order.Release.Proven.
func (t *tx) markProven(mark *wire.ReleaseMark) error {
	r, known, err := get[order.Release](t, Releases, mark.Name)
	if !known || (r.Proven != nil && r.Proven.Number >= mark.Number) {
		return err
	}
	r.Proven = mark
	return t.Put(Releases, []byte(mark.Name), mustJSON(r))
}

// Releases implements store.Orders.
func (s *Core) Releases(ctx context.Context, by machine.Requester, now time.Time) (store.Releases, error) {
	found, stale, err := s.findReleases(ctx, by, now)
	if err == nil && s.catchUpAll(ctx, stale, now) {
		found, _, err = s.findReleases(ctx, by, now)
	}
	return found, err
}

// findReleases also returns the batches that need catchUp.
func (s *Core) findReleases(ctx context.Context, by machine.Requester, now time.Time) (found store.Releases, stale []uint64, err error) {
	err = s.backend.View(ctx, func(t Reader) error {
		numbers, err := numbersUnder(t, ReleaseOrders, nil)
		if err != nil {
			return err
		}

		orders, err := ordersAt(t, numbers)
		if err != nil {
			return err
		}

		if by, err = withJoinTime(t, by); err != nil {
			return err
		}

		found.Orders = latestOfVersions(orders, by)
		cache := s.newBatchCache(t)
		if err := cache.fillViewFields(found.Orders, now); err != nil {
			return err
		}

		found.Closed = map[string]bool{}
		found.LeftFailing = map[string][]int64{}
		err = each(t, Releases, func(_ string, r order.Release) error {
			found.Releases = append(found.Releases, r)
			batch, err := cache.byNumber(r.Batch)
			if batch == nil {
				return err
			}
			err = cache.reviewInFlight(batch, now) // its last canary may have returned
			found.Closed[r.Latest.Release.Name] = batch.Closed != ""
			return err
		})

		for _, r := range found.Releases {
			if numbers := leftFailing(t, r.Latest.Release.Name); numbers != nil {
				found.LeftFailing[r.Latest.Release.Name] = numbers
			}
		}

		stale = cache.staleBatches()
		return err
	})

	return found, stale, err
}

// latestOfVersions returns store.Releases.Orders for the orders in ReleaseOrders.
func latestOfVersions(listed []*order.Order, by machine.Requester) (latest []*order.Order) {
	for _, o := range listed {
		last := len(latest) - 1
		switch {
		case o.Extra.Release == nil, o.Code == wire.OrderReplaced, o.Extra.Rank == order.RankOther && !o.SubmittedBy(by):
		case last < 0 || !bytes.Equal(versionPrefix(latest[last].Extra), versionPrefix(o.Extra)):
			latest = append(latest, o)
		case o.Number > latest[last].Number:
			latest[last] = o
		}
	}
	return latest
}
