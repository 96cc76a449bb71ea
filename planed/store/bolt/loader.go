package bolt

import (
	"fmt"
	"runtime"
	"sync"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store/kvstore"
)

// loader loads the machines into memory while the file is being validated (see the pageCheck type), so that the
// file is read only once at startup. Several goroutines decode the rows. The result is valid only if the file is
// undamaged and no other process writes to it before the store takes its exclusive lock.
type loader struct {
	store         *Store
	validatedTxID uint64 // the last transaction ID at the time of validation, or 0 for a new file

	mu sync.Mutex
	// checkInPages holds one time per machine. While the rows are loaded, this is a placeholder: the issue time of the
	// machine's credential, or 0 if the credential was never used. The finish method replaces it with the time of the
	// last check-in.
	checkInPages []*checkInPage
	usedSlots    slotSet
	err          error // the first error from decoding a row
}

// rowBatch holds copies of records, because the buffers passed to pageCheck.onRecord are reused.
type rowBatch struct {
	ids  []string
	ends []int // the offset in "data" at which each record ends
	data []byte
}

const (
	rowBatchBytes = 64 << 10
	// maxSlot is the limit for a row's slot number, so that a corrupt number cannot cause a huge allocation. It
	// is far above any realistic fleet size.
	maxSlot = 1 << 27
)

// validateAndLoad validates the file and loads its machines.
func (l *loader) validateAndLoad() (err error) {
	s, workers := l.store, min(runtime.GOMAXPROCS(0), 4)
	full, empty := make(chan *rowBatch, 4*workers), make(chan *rowBatch, 4*workers)
	for range cap(empty) {
		empty <- &rowBatch{}
	}

	b := <-empty
	pass := pageCheck{inFileOrder: !s.opts.SkipLoadingMachines, onRecord: func(bucket string, key, value []byte) {
		s.auditTimes.recordFromBucket(bucket, value)
		if bucket != string(bucketMachine) {
			return
		}
		b.data = append(b.data, value...)
		b.ids, b.ends = append(b.ids, string(key)), append(b.ends, len(b.data))
		if len(b.data) >= rowBatchBytes {
			full <- b
			b = <-empty
		}
	}}

	s.listIndex.BulkLoad(func() {
		var wg sync.WaitGroup
		for range workers {
			wg.Go(func() {
				for b := range full {
					l.decode(b)
					*b = rowBatch{b.ids[:0], b.ends[:0], b.data[:0]}
					empty <- b
				}
			})
		}

		err = pass.validateClosedFile(s.path)
		full <- b
		close(full)
		wg.Wait()
	})

	l.validatedTxID = pass.txID
	return err
}

func (l *loader) decode(b *rowBatch) {
	rows, slots := make([]*machine.Row, len(b.ids)), make([]uint32, len(b.ids))
	var err error
	for i, start := 0, 0; i < len(rows) && err == nil; i, start = i+1, b.ends[i] {
		rows[i], slots[i], err = kvstore.DecodeMachine(b.ids[i], b.data[start:b.ends[i]])
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.err == nil {
		l.err = err
	}
	if l.err != nil {
		return
	}

	for i, r := range rows {
		s, slot := l.store, slots[i]
		if slot > maxSlot {
			l.err = fmt.Errorf("the record of %q has an invalid index, %d", r.ID, slot)
			return
		}

		for len(l.checkInPages) <= int(slot/timesPerPage) {
			l.checkInPages = append(l.checkInPages, &checkInPage{})
		}

		if r.Credential.EverAccepted {
			l.checkInPages[slot/timesPerPage].times[slot%timesPerPage].Store(r.CredentialIssuedAt.UnixMicro())
		}

		l.usedSlots.add(slot)
		s.nextRowSlot = max(s.nextRowSlot, slot+1)
		s.cacheRow(r, slot)
		s.adjustMachineCounts(r, 1)
	}
}

// checkUnchanged returns an error if the file has been modified since it was validated.
func (l *loader) checkUnchanged(t *bbolt.Tx) error {
	if l.validatedTxID != 0 && l.validatedTxID != uint64(t.ID()) {
		return fmt.Errorf("cannot open the store: %w %s", ErrInUse, l.store.path)
	}
	return nil
}

// loadTimesAndFreeSlots adds the times of the last check-ins, and finds the free slots.
func (l *loader) loadTimesAndFreeSlots(t *bbolt.Tx) error {
	s := l.store
	var stored *checkInPage
	for slot := range s.nextRowSlot {
		if slot%timesPerPage == 0 {
			stored = &checkInPage{}
			stored.decode(t.Bucket(bucketSeen).Get(pageKey(int(slot / timesPerPage))))
		}

		switch at, seen := &l.checkInPages[slot/timesPerPage].times[slot%timesPerPage], stored.times[slot%timesPerPage].Load(); {
		case !l.usedSlots.has(slot):
			s.freeRowSlots = append(s.freeRowSlots, slot)
		case seen != 0:
			at.Store(seen)
		case at.Load() != 0:
			// The machine has checked in, but the time was lost in a crash. Estimate it as the later of the
			// credential's issue time and the time when the plane was last known to be running.
			at.Store(max(at.Load(), s.epochs.current.DowntimeStartedAt.UnixMicro()))
		}
	}

	s.checkInPages.Store(new(l.checkInPages))
	return l.err
}
