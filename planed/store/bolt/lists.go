package bolt

import (
	"context"
	"slices"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/index"
	"fleet.example/fleet/planed/store/kvstore"
)

func (s *Store) indexQuery(sel store.Selection) index.Query {
	// The page always exists, because the writer creates it before it indexes the machine.
	return index.Query{Selection: sel, PlaneEpoch: s.Epoch(), LastCheckInMicros: func(slot uint32) int64 {
		return (*s.checkInPages.Load())[slot/timesPerPage].times[slot%timesPerPage].Load()
	}}
}

// FindMachines implements store.Lists.
func (s *Store) FindMachines(ctx context.Context, sel store.Selection, after wire.MachineSortKey, limit int) ([]wire.MachineSortKey, error) {
	return s.listIndex.Find(ctx, s.indexQuery(sel), after, limit)
}

// MachineStats implements store.Lists.
func (s *Store) MachineStats(ctx context.Context, sel store.Selection, label string) (store.MachineStats, error) {
	return s.listIndex.MachineStats(ctx, s.indexQuery(sel), label)
}

// CompleteLabels implements store.Lists.
func (s *Store) CompleteLabels(_ context.Context, prefix string, limit int) ([]string, error) {
	return s.listIndex.CompleteLabels(prefix, limit), nil
}

// ReadMachines implements store.Lists.
func (s *Store) ReadMachines(ctx context.Context, sel store.Selection, keys []wire.MachineSortKey, f func(*machine.Row) error) error {
	epoch := s.Epoch()
	for part := range slices.Chunk(keys, rowsPerRead) {
		if err := ctx.Err(); err != nil {
			return err
		}

		rows, err := s.readRows(part)
		if err != nil {
			return err
		}

		for _, r := range rows {
			if !sel.Matches(r, epoch) {
				continue
			}
			if err := f(r); err != nil {
				return err
			}
		}
	}

	return nil
}

// readRows reads the given machines in one transaction, skipping any that no longer exist.
func (s *Store) readRows(keys []wire.MachineSortKey) ([]*machine.Row, error) {
	rows := make([]*machine.Row, 0, len(keys))
	err := s.db.View(func(t *bbolt.Tx) error {
		c := t.Bucket(bucketMachine).Cursor()
		for _, p := range keys {
			k, v := c.Seek([]byte(p.ID))
			if k == nil || string(k) != p.ID {
				continue
			}
			r, slot, err := kvstore.DecodeMachine(p.ID, v)
			if err != nil {
				return err
			}
			s.fillFromMemory(r, slot)
			rows = append(rows, r)
		}

		return nil
	})

	return rows, err
}
