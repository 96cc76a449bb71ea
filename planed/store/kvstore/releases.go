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

func machineReleasePrefix(machine, release string) []byte { return []byte(machine + release + "/") }

func machineVersionPrefix(extra order.Extra) []byte {
	return binary.BigEndian.AppendUint64(machineReleasePrefix(extra.Machine, extra.Release.Name), uint64(extra.Release.Number))
}

// releaseOrderKey gives an order with order.RankOther a place of its own, so that it hides no other order.
func releaseOrderKey(extra order.Extra) []byte {
	if extra.SubmitterRank == order.RankOther {
		return append(machineVersionPrefix(extra), SeqKey(extra.BatchNumber)...)
	}
	return machineVersionPrefix(extra)
}

// unindexReleaseOrder takes an order out of ReleaseOrders, if it is there.
func (t *tx) unindexReleaseOrder(number uint64, extra order.Extra) {
	if extra.Release != nil && bytes.Equal(t.Get(ReleaseOrders, releaseOrderKey(extra)), SeqKey(number)) {
		t.Delete(ReleaseOrders, releaseOrderKey(extra))
	}
}

func batchAboutsByNumber(t Reader, batches []*order.Batch) (map[uint64]*wire.BatchAbout, error) {
	var keys [][]byte
	for _, b := range batches {
		keys = append(keys, SeqKey(b.FirstOrderNumber))
	}

	t.PrefetchKeys(BatchAbouts, keys)
	abouts := map[uint64]*wire.BatchAbout{}
	for i, b := range batches {
		about, _, err := getRecord[*wire.BatchAbout](t, BatchAbouts, string(keys[i]))
		if err != nil {
			return nil, err
		}
		abouts[b.FirstOrderNumber] = about
	}

	return abouts, nil
}

// putAboutAndRelease stores what a new batch is for. about can be nil.
func (t *tx) putAboutAndRelease(b *order.Batch, about *wire.BatchAbout) error {
	if about == nil {
		return nil
	}

	t.Put(BatchAbouts, SeqKey(b.FirstOrderNumber), mustJSON(about))
	if about.Release == nil || about.RepeatsVersion() {
		return nil
	}

	r, known, err := getRecord[order.Release](t, Releases, about.Release.Name)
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
	err = eachRecord(t, Releases, func(_ string, r order.Release) error {
		n++
		if first == nil || r.IsEvictedBefore(first) {
			first = &r
		}
		return nil
	})

	switch {
	case err != nil || n < order.MaxReleases:
		return err == nil, err
	case first.ManagedBatchesOnly && !managed:
		return false, nil
	}

	t.Delete(Releases, []byte(first.LatestVersion.Release.Name))
	return true, nil
}

// updateReleaseGoodVersions tells the release of a batch that is about to be written whether the batch is good, if that has
// changed.
func (t *tx) updateReleaseGoodVersions(b *order.Batch) error {
	good := b.VersionEstimate() == order.VersionGood
	if good == b.ListedAsGood {
		return nil
	}

	b.ListedAsGood = good
	about, described, err := getRecord[wire.BatchAbout](t, BatchAbouts, string(SeqKey(b.FirstOrderNumber)))
	if !described {
		return err
	}

	r, known, err := getRecord[order.Release](t, Releases, b.Release.Name)
	if !known {
		return err
	}

	r.UpdateGoodVersions(b, about, good)
	return t.Put(Releases, []byte(b.Release.Name), mustJSON(r))
}

// cancelCatchUpBatches cancels the batches that hand out the version of a closed batch, which is no longer good.
func (s *Core) cancelCatchUpBatches(ctx context.Context, number uint64, now time.Time) error {
	followers, err := viewWithResult(ctx, s, func(t Reader) (numbers []uint64, err error) {
		closed, err := s.newSnapshotBatchCache(t).byNumber(number)
		if closed == nil || !closed.RevokesVersion() {
			return nil, err
		}

		err = t.Scan(Batches, Range{}, func(k, v []byte) error {
			if !bytes.Contains(v, []byte(`"catches_up":true`)) && !bytes.Contains(v, []byte(`"promotion":`)) {
				return nil
			}
			b, err := decodeBatch(k, v)
			if err == nil && b.MustCloseWith(closed) {
				numbers = append(numbers, b.FirstOrderNumber)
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
			t.batchCache.dirtyBatches[follower] = true
			return t.AppendAudit(b.Cancel(machine.Requester{AuditActor: "plane"}, now)...)
		})
		_, emptied := s.cancelClosedBatchOrders(ctx, follower, now)
		err = errors.Join(err, stopped, emptied)
	}

	return err
}

// latestVersionOrderNumbers returns the numbers of the orders that decide whether the latest version of a release is good.
func latestVersionOrderNumbers(t Reader) (map[uint64]bool, error) {
	var batches []uint64
	err := eachRecord(t, Releases, func(_ string, r order.Release) error {
		if !r.LatestVersion.Release.IsRemoval() {
			batches = append(batches, r.LatestBatchNumber, r.PromotingBatch)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	orders := map[uint64]bool{}
	for _, batch := range batches {
		numbers, err := indexNumbersWithPrefix(t, BatchOrders, SeqKey(batch))
		if err != nil {
			return nil, err
		}
		for _, number := range numbers {
			orders[number] = true
		}
	}

	return orders, nil
}

// storeReleaseOrder writes the new order of a release, and cancels the orders that it replaces.
func (s *submission) storeReleaseOrder(o *order.Order, events []audit.Event) error {
	t := s.tx
	if s.releaseSinceVersion == 0 {
		r, _, err := getRecord[order.Release](t, Releases, o.Extra.Release.Name)
		if err != nil {
			return err
		}
		s.releaseSinceVersion = r.SinceVersion
	}

	o.Extra.ReleaseSinceVersion = s.releaseSinceVersion
	o.Extra.SubmitterRank = order.RankOf(s.requester, o)
	onDisk := s.machineRows[o.Machine].VersionOnDisk(o.Extra.Release.Name)
	o.Extra.MachineHadRelease = onDisk != 0
	o.Extra.RepeatsInstalledVersion = onDisk == o.Extra.Release.Number
	if o.Extra.SignedBasis != nil && s.About != nil && s.About.Ring != nil {
		o.Extra.BasisSelector = releasestate.PickOrderSelector(s.About.Ring.Scopes, s.machineRows[o.Machine].Labels, o.Extra.SignedBasis.Urgent)
	}

	t.Put(ReleaseOrders, releaseOrderKey(o.Extra), SeqKey(o.SeqNumber))
	if err := s.core.putOrderStateChange(t, o, events...); err != nil {
		return err
	}

	t.batchCache.machineRows[o.Machine] = s.machineRows[o.Machine] // saves a query for each order
	queue, err := t.batchCache.queueWithBatchState(o.Machine, s.now)
	if err != nil {
		return err
	}

	// A late order of an earlier version stays until the next claim, so that the answer to this submission is true.
	replaced := slices.DeleteFunc(queue, func(e order.QueueEntry) bool { return !e.ReplacedByLaterVersion || e.OrderNumber == o.SeqNumber })
	withdraw := func(old *order.Order) []audit.Event {
		return old.EndAsCancelled(wire.OrderReplaced, s.requester.AuditActor, s.now)
	}
	return errors.Join(s.core.changeAndPutOrders(t, replaced, withdraw), s.core.refreshQueueSummary(t, o.Machine))
}

// dropOutdatedReleaseOrders cancels and unlists the orders that the success of a release's order has outdated.
func (s *Core) dropOutdatedReleaseOrders(t *tx, o *order.Order, reported []wire.MachineRelease, now time.Time) error {
	confirmed := o.IsVersionConfirmedBy(reported)
	isTrustedRemoval := o.Extra.SubmitterRank != order.RankOther && o.Extra.Release.IsRemoval()
	if !confirmed && !isTrustedRemoval {
		t.unindexReleaseOrder(o.SeqNumber, o.Extra)
		return nil
	}

	if confirmed && o.Extra.SubmitterRank == order.RankManager {
		if err := t.raiseProvenVersion(o.Extra.Release); err != nil {
			return err
		}
	}

	withdraw := func(old *order.Order) []audit.Event { return old.EndAsCancelled(wire.OrderReplaced, "plane", now) }
	if _, err := s.endMachineOrdersWhere(t, o.Machine, o.Outdates, withdraw); err != nil {
		return err
	}

	own := machineVersionPrefix(o.Extra)
	var outdated [][]byte
	err := t.Scan(ReleaseOrders, Range{Prefix: machineReleasePrefix(o.Machine, o.Extra.Release.Name)}, func(k, _ []byte) error {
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

// raiseProvenVersion raises order.Release.LatestProvenVersion.
func (t *tx) raiseProvenVersion(mark *wire.ReleaseMark) error {
	r, known, err := getRecord[order.Release](t, Releases, mark.Name)
	isProven := r.LatestProvenVersion != nil && r.LatestProvenVersion.Number >= mark.Number
	if !known || isProven {
		return err
	}
	r.LatestProvenVersion = mark
	return t.Put(Releases, []byte(mark.Name), mustJSON(r))
}

// Releases implements store.Orders.
func (s *Core) Releases(ctx context.Context, by machine.Requester, now time.Time) (store.Releases, error) {
	found, stale, err := s.findReleases(ctx, by, now)
	if err == nil && s.reconcileBatches(ctx, stale, now) {
		found, _, err = s.findReleases(ctx, by, now)
	}
	return found, err
}

// findReleases also returns the batches that need reconcileBatch.
func (s *Core) findReleases(ctx context.Context, by machine.Requester, now time.Time) (found store.Releases, stale []uint64, err error) {
	err = s.backend.View(ctx, func(t Reader) error {
		numbers, err := indexNumbersWithPrefix(t, ReleaseOrders, nil)
		if err != nil {
			return err
		}

		orders, err := ordersByNumber(t, numbers)
		if err != nil {
			return err
		}

		if by, err = withPersonCreatedAt(t, by); err != nil {
			return err
		}

		found.LatestOrders = latestOrderPerVersion(orders, by)
		cache := s.newSnapshotBatchCache(t)
		if err := cache.fillViewFields(found.LatestOrders, now); err != nil {
			return err
		}

		found.LatestBatchClosed = map[string]bool{}
		found.LeftFailing = map[string][]int64{}
		err = eachRecord(t, Releases, func(_ string, r order.Release) error {
			found.Releases = append(found.Releases, r)
			batch, err := cache.byNumber(r.LatestBatchNumber)
			if batch == nil {
				return err
			}
			err = cache.reconcileInFlight(batch, now) // its last canary may have returned
			found.LatestBatchClosed[r.LatestVersion.Release.Name] = batch.ClosedState != ""
			return err
		})

		for _, r := range found.Releases {
			if numbers := abandonedFailingVersions(t, r.LatestVersion.Release.Name); numbers != nil {
				found.LeftFailing[r.LatestVersion.Release.Name] = numbers
			}
		}

		stale = cache.staleBatches()
		return err
	})

	return found, stale, err
}

// latestOrderPerVersion returns store.Releases.LatestOrders for the orders in ReleaseOrders.
func latestOrderPerVersion(listed []*order.Order, by machine.Requester) (latest []*order.Order) {
	for _, o := range listed {
		last := len(latest) - 1
		switch {
		case o.Extra.Release == nil, o.Code == wire.OrderReplaced, o.Extra.SubmitterRank == order.RankOther && !o.SubmittedBy(by):
		case last < 0 || !bytes.Equal(machineVersionPrefix(latest[last].Extra), machineVersionPrefix(o.Extra)):
			latest = append(latest, o)
		case o.SeqNumber > latest[last].SeqNumber:
			latest[last] = o
		}
	}
	return latest
}
