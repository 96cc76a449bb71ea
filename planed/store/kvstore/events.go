package kvstore

import (
	"context"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/history"
	"fleet.example/fleet/planed/machine"
)

const (
	// planeHistoryKey is the key of the plane's own record in Histories.
	planeHistoryKey = "plane"
	// eventsSoftLimit is the size from which an answer takes no further machine.
	eventsSoftLimit = 2000
)

// historyOf treats a damaged record as empty, because the history must never make a check-in fail.
func historyOf(t Reader, key string) history.Log {
	log, _, _ := getRecord[history.Log](t, Histories, key)
	return log
}

// changeHistory writes only if the record changes.
func (t *tx) changeHistory(key string, change func(*history.Log)) {
	log := historyOf(t, key)
	before := mustJSON(log)
	change(&log)
	if after := mustJSON(log); !slices.Equal(before, after) {
		t.Put(Histories, []byte(key), after)
	}
}

func (t *tx) recordReportInHistory(r *machine.Row, before history.MachineSnapshot, now time.Time) {
	if after := history.SnapshotOf(r); before.Differs(after) {
		t.changeHistory(r.ID, func(log *history.Log) { log.RecordSnapshotChanges(before, after, now) })
	}
}

// liveRowsForHistory returns the machines that are not deleted, and prefetches their histories.
func liveRowsForHistory(t Reader, ids []string) (map[string]*machine.Row, error) {
	var keys [][]byte
	for _, id := range ids {
		keys = append(keys, []byte(id))
	}
	t.PrefetchKeys(Histories, keys)
	rows, err := t.Machines(ids)
	maps.DeleteFunc(rows, func(_ string, r *machine.Row) bool { return r.Deleted != nil })
	return rows, err
}

// RecordPresence implements store.Events.
func (s *Core) RecordPresence(ctx context.Context, seen []history.PresenceObservation) error {
	var ids []string
	for _, p := range seen {
		ids = append(ids, p.MachineID)
	}

	return s.update(ctx, func(t *tx) error {
		rows, err := liveRowsForHistory(t, ids)
		if err != nil {
			return err
		}
		for _, p := range seen {
			if rows[p.MachineID] != nil {
				t.changeHistory(p.MachineID, func(log *history.Log) { log.RecordPresence(p) })
			}
		}
		return nil
	})
}

// RecordPlaneStart implements store.Events.
func (s *Core) RecordPlaneStart(ctx context.Context, outage machine.Epoch, now time.Time) error {
	return s.update(ctx, func(t *tx) error {
		t.changeHistory(planeHistoryKey, func(log *history.Log) { log.RecordStartAndOutage(outage, now) })
		t.startWatchingBackupCopies(now)
		return nil
	})
}

// OpenAbsences implements store.Events.
func (s *Core) OpenAbsences(ctx context.Context) (map[string]time.Time, error) {
	return viewWithResult(ctx, s, func(t Reader) (map[string]time.Time, error) {
		open := map[string]time.Time{}
		err := eachRecordContaining(t, Histories, []byte(`"open":true`), func(id string, log history.Log) error {
			if since := log.AbsentSince(); !since.IsZero() {
				open[id] = since
			}
			return nil
		})
		return open, err
	})
}

// Events implements store.Events.
func (s *Core) Events(ctx context.Context, ids []string, since, now time.Time) (wire.Events, error) {
	return viewWithResult(ctx, s, func(t Reader) (wire.Events, error) {
		doc := wire.Events{Schema: wire.SchemaEvents, DroppedUntil: map[string]wire.Time{}, Events: []wire.Event{}}
		plane := historyOf(t, planeHistoryKey)
		if plane.RecordingBegan != 0 {
			doc.RecordedSince = wire.TimeOrNil(time.Unix(plane.RecordingBegan, 0))
		}

		doc.Events = append(doc.Events, plane.Events(wire.MachineSortKey{}, since, now)...)
		for group := range slices.Chunk(ids, 50) {
			rows, err := liveRowsForHistory(t, group)
			if err != nil {
				return doc, err
			}

			for _, id := range group {
				if r := rows[id]; r != nil {
					appendMachineEvents(&doc, r, historyOf(t, id), since, now)
				} else if d, ok, _ := getRecord[history.Deleted](t, Histories, deletedHistoryPrefix+id); ok {
					appendEvents(&doc, wire.MachineSortKey{Name: d.Machine.Name, ID: id}, d.Log, since, now)
				}
				doc.MachinesCovered++
				if len(doc.Events) >= eventsSoftLimit {
					doc.SortByTime()
					return doc, nil
				}
			}
		}

		doc.SortByTime()
		return doc, nil
	})
}

func appendMachineEvents(doc *wire.Events, r *machine.Row, log history.Log, since, now time.Time) {
	present := history.SnapshotOf(r)
	log.DropContradictedPeriods(present)
	log.OpenMissingPeriods(present, r.LastCheckIn)
	appendEvents(doc, wire.MachineSortKey{Name: r.Name, ID: r.ID}, log, since, now)
}

func appendEvents(doc *wire.Events, of wire.MachineSortKey, log history.Log, since, now time.Time) {
	doc.Events = append(doc.Events, log.Events(of, since, now)...)
	if log.DroppedThrough > max(0, since.Unix()) {
		doc.DroppedUntil[of.ID] = wire.Time{Time: time.Unix(log.DroppedThrough, 0)}
	}
}
