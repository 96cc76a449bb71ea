package kvstore

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// orderScanLimit limits how many orders a listing reads per transaction, because bbolt cannot reuse pages while a
// read transaction is open.
const orderScanLimit = 4096

// orderSearch is one call of Core.Orders.
type orderSearch struct {
	store.OrderFilter
	requester machine.Requester
	found     []*order.Order
	cursor    uint64 // the search goes on below this number; 0 at the beginning and at the end

	failureCandidates []uint64 // set if usesFailureCandidates is true
}

// usesFailureCandidates reports whether the search is for failures, and has no better index.
func (q *orderSearch) usesFailureCandidates() bool {
	return q.Failed && q.Machine == "" && q.Batch == ""
}

// Orders implements store.Orders.
func (s *Core) Orders(ctx context.Context, f store.OrderFilter, by machine.Requester) (all []*order.Order, next uint64, err error) {
	all, next, stale, err := s.findOrders(ctx, f, by)
	if err != nil || !s.reconcileBatches(ctx, stale, f.Now) {
		return all, next, err
	}
	all, next, _, err = s.findOrders(ctx, f, by)
	return all, next, err
}

// findOrders also returns the batches that need reconcileBatch.
func (s *Core) findOrders(ctx context.Context, f store.OrderFilter, by machine.Requester) (all []*order.Order, next uint64, stale []uint64, err error) {
	f.Failed = f.Failed || f.Unresolved
	f.IncludeMissingFiles = f.IncludeMissingFiles || f.Unresolved
	q := &orderSearch{OrderFilter: f, requester: by, cursor: f.BeforeNumber}
	if q.usesFailureCandidates() {
		isFirstPage := f.BeforeNumber == 0
		if q.failureCandidates, err = s.failureCandidates.refreshAndList(ctx, s.backend, isFirstPage); err != nil {
			return nil, 0, nil, err
		}
	}

	for more := true; more; more = q.cursor != 0 && len(q.found) < f.Limit {
		if err := ctx.Err(); err != nil {
			return nil, 0, nil, err
		}

		err := s.backend.View(ctx, func(t Reader) error {
			page, err := q.nextPage(t)
			if err != nil {
				return err
			}
			b := s.newSnapshotBatchCache(t)
			err = b.fillViewFields(page, f.Now)
			stale = append(stale, b.staleBatches()...)
			return err
		})
		if err != nil {
			return nil, 0, nil, err
		}
	}

	return q.found, q.cursor, stale, nil
}

// nextPage searches a limited number of records, and returns the orders that it has added to q.found.
func (q *orderSearch) nextPage(t Reader) (page []*order.Order, err error) {
	if q.requester, err = withPersonCreatedAt(t, q.requester); err != nil {
		return nil, err
	}
	if page, err = q.nextCandidates(t); err != nil {
		return nil, err
	}
	if page, err = q.filterCandidates(t, page); err != nil {
		return nil, err
	}

	if remaining := q.Limit - len(q.found); len(page) > remaining {
		q.cursor = page[remaining].SeqNumber + 1
		page = page[:remaining]
	}

	q.found = append(q.found, page...)
	return page, nil
}

// nextCandidates returns the next orders whose own records match the filter. They lack their extra fields.
func (q *orderSearch) nextCandidates(t Reader) (page []*order.Order, err error) {
	own := []byte(`"` + q.requester.Person + `"`)
	enough := max(q.Limit-len(q.found), minCandidates)
	read := 0
	err = q.eachOrderBelowCursor(t, func(k, v []byte) error {
		if len(page) == enough || read == orderScanLimit {
			return errStopScan
		}

		read++
		q.cursor = binary.BigEndian.Uint64(k)

		// Decoding every order would take too long, so skip the orders whose raw JSON shows that they cannot
		// match the filter.
		if v == nil || !bytes.Contains(v, []byte(q.ID)) {
			return nil
		}

		foreign := !q.requester.ManagesAll() && !bytes.Contains(v, own)
		if foreign {
			return nil
		}
		if q.Failed && isPlainSuccess(v) {
			return nil
		}

		o, err := decodeOrder(k, v)
		if err != nil {
			return err
		}

		if o.SubmittedAt.Before(q.SubmittedSince) {
			q.cursor = 0
			return errStopScan
		}

		if q.matches(o) {
			page = append(page, o)
		}

		return nil
	})
	if errors.Is(err, errStopScan) {
		return page, nil
	}

	q.cursor = 0
	return page, err
}

// isPlainSuccess reports whether the raw JSON of an order shows that nothing has gone wrong.
func isPlainSuccess(record []byte) bool {
	return bytes.Contains(record, []byte(`"exit":0`)) && !bytes.Contains(record, []byte(`"lacks_files"`))
}

// minCandidates keeps the steps of a search large even if its page is nearly full, because filterCandidates may drop most
// candidates.
const minCandidates = 64

func (q *orderSearch) matches(o *order.Order) bool {
	allows := func(want, have string) bool { return want == "" || want == have }
	selected := allows(q.Machine, o.Machine) && allows(q.ID, o.OriginalID()) && allows(q.State, o.StateAt(q.Now))
	if !selected {
		return false
	}
	if q.Failed && !q.countsAsFailed(o) {
		return false
	}
	if q.EndedSince.IsZero() {
		return true
	}

	endedAt := cmp.Or(o.EndedAt, o.ExpiresAt)
	return wire.IsEndedOrderState(o.StateAt(q.Now)) && !endedAt.Before(q.EndedSince)
}

func (q *orderSearch) countsAsFailed(o *order.Order) bool {
	missesFiles := q.IncludeMissingFiles && o.LacksFetchedFiles
	isVoided := q.Unresolved && o.IsVoidedByRestore()
	return o.Failed(q.Now) || missesFiles || isVoided
}

// filterCandidates attaches the extra fields to candidates, and keeps those that the person may see and that the filter selects.
func (q *orderSearch) filterCandidates(t Reader, page []*order.Order) (kept []*order.Order, err error) {
	var keys, retried [][]byte
	for _, o := range page {
		keys = append(keys, SeqKey(o.SeqNumber))
	}

	t.PrefetchKeys(OrderExtras, keys)
	for _, o := range page {
		extra, err := orderExtraByNumber(t, o.SeqNumber)
		if err != nil {
			return nil, err
		}
		o.AttachExtra(extra)
		if q.Failed && extra.RetriedInLaterRound {
			retried = append(retried, batchOrderKey(extra.BatchNumber, o.Machine))
		}
	}

	prefetchIndexedOrders(t, BatchOrders, retried)
	for _, o := range page {
		if q.Failed && o.Extra.RetriedInLaterRound {
			current, err := currentBatchOrder(t, o.Extra.BatchNumber, o.Machine)
			if err != nil {
				return nil, err
			}
			if current != nil && current.Succeeded() {
				continue
			}
		}

		named := q.Submitter == "" || q.Submitter == o.Submitter || q.Submitter == wire.ActorName(o.Extra.Actor, o.Submitter)
		isStartedRelay := o.Extra.OpensRelay && !o.StartedAt.IsZero()
		stillMatches := q.matches(o) // only the extra fields show that an order is a relay, which never fails
		if q.OnlyStartedRelays && !isStartedRelay {
			continue
		}
		if named && stillMatches && o.VisibleTo(q.requester) {
			kept = append(kept, o)
		}
	}

	if q.Unresolved {
		return keepUnresolvedFailures(t, kept, q.Now)
	}

	return kept, nil
}

// eachOrderBelowCursor calls f for the records below q.cursor that can match the filter, newest first. The value is nil if an index
// names an order that was deleted.
func (q *orderSearch) eachOrderBelowCursor(t Reader, f func(key, value []byte) error) error {
	before := cmp.Or(q.cursor, math.MaxUint64)
	if q.Machine == "" && q.Batch == "" && !q.usesFailureCandidates() {
		return t.Scan(Orders, Range{ReverseBefore: SeqKey(before)}, f)
	}

	numbers, err := q.orderNumbersFromIndex(t)
	if err != nil {
		return err
	}

	numbers = slices.DeleteFunc(numbers, func(n uint64) bool { return n >= before })
	slices.Sort(numbers)
	slices.Reverse(numbers)

	for keys := range slices.Chunk(numberKeys(numbers), orderPageSize) {
		t.PrefetchKeys(Orders, keys)
		for _, key := range keys {
			if err := f(key, t.Get(Orders, key)); err != nil {
				return err
			}
		}
	}

	return nil
}

// orderNumbersFromIndex returns the numbers of the orders of the filter's batch or machine, or of the failure candidates.
func (q *orderSearch) orderNumbersFromIndex(t Reader) ([]uint64, error) {
	switch {
	case q.usesFailureCandidates():
		return slices.Clone(q.failureCandidates), nil
	case q.Batch != "":
		return batchOrderNumbers(t, q.Batch, q.Submitter)
	case q.ID == "":
		return indexNumbersWithPrefix(t, OrderIDs, []byte(q.Machine))
	}

	number := t.Get(OrderIDs, orderIDKey(q.Machine, q.ID))
	if number == nil {
		return nil, nil
	}

	return []uint64{binary.BigEndian.Uint64(number)}, nil
}

// indexNumbersWithPrefix returns the numbers that an index has for the keys with this prefix.
func indexNumbersWithPrefix(t Reader, index Table, prefix []byte) (numbers []uint64, err error) {
	t.PrefetchPrefixes(index, [][]byte{prefix})
	err = t.Scan(index, Range{Prefix: prefix}, func(_, v []byte) error {
		if len(v) != 8 {
			return fmt.Errorf("a record in the table %s is damaged", index)
		}
		numbers = append(numbers, binary.BigEndian.Uint64(v))
		return nil
	})
	return numbers, err
}

// uniqueMachineIDs returns the machines of these orders, each once.
func uniqueMachineIDs(orders []*order.Order) (ids []string) {
	for _, o := range orders {
		ids = append(ids, o.Machine)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// MachinesByID implements store.Orders.
func (s *Core) MachinesByID(ctx context.Context, ids []string) (map[string]*machine.Row, error) {
	return viewWithResult(ctx, s, func(t Reader) (map[string]*machine.Row, error) { return t.Machines(ids) })
}
