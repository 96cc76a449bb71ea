package kvstore

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/history"
)

// deletedHistoryPrefix starts the keys of deleted machines in Histories. An older planed ignores those records.
const deletedHistoryPrefix = "deleted/"

func (t *tx) putClosedHistory(d history.Deleted) {
	t.Delete(Histories, []byte(d.Machine.ID))
	if d.IsWorthKeeping() {
		t.Put(Histories, []byte(deletedHistoryPrefix+d.Machine.ID), mustJSON(d))
	}
}

// eachDeletedHistory passes the zero value for a damaged record.
func eachDeletedHistory(t Reader, afterID string, f func(key string, d history.Deleted, bytes int) error) error {
	return t.Scan(Histories, Range{Prefix: []byte(deletedHistoryPrefix)}, func(k, v []byte) error {
		if string(k) <= deletedHistoryPrefix+afterID {
			return nil
		}
		var d history.Deleted
		if json.Unmarshal(v, &d) != nil {
			d = history.Deleted{}
		}
		return f(string(k), d, len(v))
	})
}

// DeletedMachines implements store.Events.
func (s *Core) DeletedMachines(ctx context.Context, after string) (wire.DeletedMachines, error) {
	return viewWithResult(ctx, s, func(t Reader) (wire.DeletedMachines, error) {
		page := wire.DeletedMachines{Machines: []wire.FormerMachine{}}
		err := eachDeletedHistory(t, after, func(_ string, d history.Deleted, _ int) error {
			if len(page.Machines) == wire.MaxPageSize {
				return errStopScan
			}
			if d.Machine.ID != "" {
				page.Machines = append(page.Machines, d.Machine)
			}
			return nil
		})

		page.HasMore = errors.Is(err, errStopScan)
		if page.HasMore {
			return page, nil
		}
		return page, err
	})
}

// pruneDeletedHistories searches in a view, so that check-ins do not wait for it. The records never change.
func (s *Core) pruneDeletedHistories(ctx context.Context, now time.Time) {
	var all []history.StoredDeletion
	err := s.backend.View(ctx, func(t Reader) error {
		return eachDeletedHistory(t, "", func(key string, d history.Deleted, bytes int) error {
			all = append(all, history.StoredDeletion{Key: key, DeletedAt: d.Machine.DeletedAt.Time, Bytes: bytes,
				IsUneventful: d.IsUneventful()})
			return nil
		})
	})
	if err != nil {
		return
	}

	for group := range slices.Chunk(history.ExpiredDeletions(all, now), cleanupGroupSize) {
		s.update(ctx, func(t *tx) error {
			for _, d := range group {
				t.Delete(Histories, []byte(d.Key))
			}
			return nil
		})
	}
}
