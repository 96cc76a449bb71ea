package kvstore

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync"
	"time"
)

// failureCandidates lets a search for failures skip the orders that can never be one. Only the first search after a start
// reads all orders.
//
// It is in memory, because older replicas write to the same store and would not maintain a table.
// Writes of other replicas cannot make it wrong, because order numbers only grow, and a cleared order never changes its result.
// A database that fails over can go back in time, so failureCandidates
// begins again after an outage, and if its latest order is no longer the same.
type failureCandidates struct {
	mu             sync.Mutex
	scannedThrough orderStamp // each order up to this one is cleared, deleted or in orderNumbers
	orderNumbers   []uint64
	storeOpenedAt  time.Time // see machine.Epoch
}

// orderStamp tells an order from another order that has got the same number.
type orderStamp struct {
	number      uint64
	submittedAt int64 // in Unix nanoseconds
}

// scanTimeout limits one update of the failure candidates.
const scanTimeout = 2 * time.Minute

// isDeletedOrCannotFail reports whether a record is deleted, or shows that its order has not gone wrong and never will.
func isDeletedOrCannotFail(key, record []byte) bool {
	if record == nil || isPlainSuccess(record) {
		return true
	}
	if !bytes.Contains(record, []byte(`"state":"cancelled"`)) {
		return false
	}
	o, err := decodeOrder(key, record)
	return err == nil && o.EndedWithoutFailure()
}

// orderStampOf returns the zero value for a record that is missing or damaged.
func orderStampOf(key, record []byte) orderStamp {
	o, err := decodeOrder(key, record)
	if err != nil {
		return orderStamp{}
	}
	return orderStamp{o.SeqNumber, o.SubmittedAt.UnixNano()}
}

// refreshAndList returns the numbers of all orders that may have gone wrong. With "recheck", it drops those that were
// cleared since.
func (c *failureCandidates) refreshAndList(ctx context.Context, backend Backend, recheck bool) ([]uint64, error) {
	// If the caller gives up during the first scan, the next caller must not have to begin again.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), scanTimeout)
	defer cancel()

	c.mu.Lock()
	defer c.mu.Unlock()

	if err := c.resetIfStale(ctx, backend); err != nil {
		return nil, err
	}

	if recheck {
		if err := c.dropNonFailures(ctx, backend); err != nil {
			return nil, err
		}
	}

	err := c.scanNewOrders(ctx, backend)
	return slices.Clone(c.orderNumbers), err
}

func (c *failureCandidates) resetIfStale(ctx context.Context, backend Backend) error {
	key := SeqKey(c.scannedThrough.number)
	stored, err := RunWithResult(ctx, backend.View, func(t Reader) (orderStamp, error) { return orderStampOf(key, t.Get(Orders, key)), nil })
	if err != nil {
		return err
	}
	if opened := backend.Epoch().StoreOpenedAt; stored.number == 0 || stored != c.scannedThrough || !opened.Equal(c.storeOpenedAt) {
		c.scannedThrough = orderStamp{}
		c.orderNumbers = nil
		c.storeOpenedAt = opened
	}
	return nil
}

func (c *failureCandidates) dropNonFailures(ctx context.Context, backend Backend) error {
	var kept []uint64
	for keys := range slices.Chunk(numberKeys(c.orderNumbers), orderScanLimit) {
		err := backend.View(ctx, func(t Reader) error {
			t.PrefetchKeys(Orders, keys)
			for _, key := range keys {
				if !isDeletedOrCannotFail(key, t.Get(Orders, key)) {
					kept = append(kept, binary.BigEndian.Uint64(key))
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}

	c.orderNumbers = kept
	return nil
}

// scanNewOrders reads the orders after c.scannedThrough, the newest first.
func (c *failureCandidates) scanNewOrders(ctx context.Context, backend Backend) error {
	scan := failureCandidateScan{afterOrderNumber: c.scannedThrough.number, beforeOrderNumber: math.MaxUint64, newestOrder: c.scannedThrough, hasMore: true}
	for scan.hasMore {
		if err := backend.View(ctx, scan.scanNextChunk); err != nil {
			return err
		}
	}
	c.scannedThrough = scan.newestOrder
	c.orderNumbers = append(c.orderNumbers, scan.candidateNumbers...)
	return nil
}

// failureCandidateScan finds the failure candidates between two numbers.
type failureCandidateScan struct {
	afterOrderNumber, beforeOrderNumber uint64
	newestOrder                         orderStamp
	candidateNumbers                    []uint64
	hasMore                             bool
}

// scanNextChunk reads up to orderScanLimit records.
func (s *failureCandidateScan) scanNextChunk(t Reader) error {
	read := 0
	err := t.Scan(Orders, Range{ReverseBefore: SeqKey(s.beforeOrderNumber)}, func(k, v []byte) error {
		number := binary.BigEndian.Uint64(k)
		if number <= s.afterOrderNumber || read == orderScanLimit {
			return errStopScan
		}
		if s.beforeOrderNumber == math.MaxUint64 {
			s.newestOrder = orderStampOf(k, v)
		}
		if !isDeletedOrCannotFail(k, v) {
			s.candidateNumbers = append(s.candidateNumbers, number)
		}

		s.beforeOrderNumber = number
		read++
		return nil
	})

	s.hasMore = read == orderScanLimit
	if errors.Is(err, errStopScan) {
		return nil
	}

	return err
}
