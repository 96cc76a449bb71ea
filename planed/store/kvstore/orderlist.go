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
func (s *orderSearch) usesFailureCandidates() bool {
	return s.Failed && s.Machine == "" && s.Batch == ""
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

// nextPage searches a limited number of records, and returns the orders that it has added to s.found.
func (s *orderSearch) nextPage(t Reader) (page []*order.Order, err error) {
	if s.requester, err = withPersonCreatedAt(t, s.requester); err != nil {
		return nil, err
	}
	if page, err = s.nextCandidates(t); err != nil {
		return nil, err
	}
	if page, err = s.filterCandidates(t, page); err != nil {
		return nil, err
	}

	if remaining := s.Limit - len(s.found); len(page) > remaining {
		s.cursor = page[remaining].SeqNumber + 1
		page = page[:remaining]
	}

	s.found = append(s.found, page...)
	return page, nil
}

// nextCandidates returns the next orders whose own records match the filter. They lack their extra fields.
func (s *orderSearch) nextCandidates(t Reader) (page []*order.Order, err error) {
	own := []byte(`"` + s.requester.Person + `"`)
	enough := max(s.Limit-len(s.found), minCandidates)
	read := 0
	err = s.eachOrderBelowCursor(t, func(k, v []byte) error {
		if len(page) == enough || read == orderScanLimit {
			return errStopScan
		}

		read++
		s.cursor = binary.BigEndian.Uint64(k)

		// Decoding every order would take too long, so skip the orders whose raw JSON shows that they cannot
		// match the filter.
		if v == nil || !bytes.Contains(v, []byte(s.ID)) {
			return nil
		}

		foreign := !s.requester.ManagesAll() && !bytes.Contains(v, own)
		if foreign {
			return nil
		}
		if s.Failed && isPlainSuccess(v) {
			return nil
		}

		o, err := decodeOrder(k, v)
		if err != nil {
			return err
		}

		if o.SubmittedAt.Before(s.SubmittedSince) {
			s.cursor = 0
			return errStopScan
		}

		if s.matches(o) {
			page = append(page, o)
		}

		return nil
	})
	if errors.Is(err, errStopScan) {
		return page, nil
	}

	s.cursor = 0
	return page, err
}

// isPlainSuccess reports whether the raw JSON of an order shows that nothing has gone wrong.
func isPlainSuccess(record []byte) bool {
	return bytes.Contains(record, []byte(`"exit":0`)) && !bytes.Contains(record, []byte(`"lacks_files"`))
}

// minCandidates keeps the steps of a search large even if its page is nearly full, because filterCandidates may drop most
// candidates.
const minCandidates = 64

func (s *orderSearch) matches(o *order.Order) bool {
	allows := func(want, have string) bool { return want == "" || want == have }
	selected := allows(s.Machine, o.Machine) && allows(s.ID, o.OriginalID()) && allows(s.State, o.StateAt(s.Now))
	if !selected {
		return false
	}
	if s.Failed && !s.countsAsFailed(o) {
		return false
	}
	if s.EndedSince.IsZero() {
		return true
	}

	endedAt := cmp.Or(o.EndedAt, o.ExpiresAt)
	return wire.IsEndedOrderState(o.StateAt(s.Now)) && !endedAt.Before(s.EndedSince)
}

func (s *orderSearch) countsAsFailed(o *order.Order) bool {
	missesFiles := s.IncludeMissingFiles && o.LacksFetchedFiles
	isVoided := s.Unresolved && o.IsVoidedByRestore()
	return o.Failed(s.Now) || missesFiles || isVoided
}

// filterCandidates attaches the extra fields to candidates, and keeps those that the person may see and that the filter selects.
func (s *orderSearch) filterCandidates(t Reader, page []*order.Order) (kept []*order.Order, err error) {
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
		if s.Failed && extra.RetriedInLaterRound {
			retried = append(retried, batchOrderKey(extra.BatchNumber, o.Machine))
		}
	}

	prefetchIndexedOrders(t, BatchOrders, retried)
	for _, o := range page {
		if s.Failed && o.Extra.RetriedInLaterRound {
			current, err := currentBatchOrder(t, o.Extra.BatchNumber, o.Machine)
			if err != nil {
				return nil, err
			}
			if current != nil && current.Succeeded() {
				continue
			}
		}

		named := s.Submitter == "" || s.Submitter == o.Submitter || s.Submitter == wire.ActorName(o.Extra.Actor, o.Submitter)
		isStartedRelay := o.Extra.OpensRelay && !o.StartedAt.IsZero()
		stillMatches := s.matches(o) // only the extra fields show that an order is a relay, which never fails
		if s.OnlyStartedRelays && !isStartedRelay {
			continue
		}
		if named && stillMatches && o.VisibleTo(s.requester) {
			kept = append(kept, o)
		}
	}

	if s.Unresolved {
		return keepUnresolvedFailures(t, kept, s.Now)
	}

	return kept, nil
}

// eachOrderBelowCursor calls f for the records below s.cursor that can match the filter, newest first. The value is nil if an index
// names an order that was deleted.
func (s *orderSearch) eachOrderBelowCursor(t Reader, f func(key, value []byte) error) error {
	before := cmp.Or(s.cursor, math.MaxUint64)
	if s.Machine == "" && s.Batch == "" && !s.usesFailureCandidates() {
		return t.Scan(Orders, Range{ReverseBefore: SeqKey(before)}, f)
	}

	numbers, err := s.orderNumbersFromIndex(t)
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
func (s *orderSearch) orderNumbersFromIndex(t Reader) ([]uint64, error) {
	switch {
	case s.usesFailureCandidates():
		return slices.Clone(s.failureCandidates), nil
	case s.Batch != "":
		return batchOrderNumbers(t, s.Batch, s.Submitter)
	case s.ID == "":
		return indexNumbersWithPrefix(t, OrderIDs, []byte(s.Machine))
	}

	number := t.Get(OrderIDs, orderIDKey(s.Machine, s.ID))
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
