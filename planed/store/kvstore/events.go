package kvstore

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/history"
	"fleet.example/fleet/planed/machine"
)

const (
	// planeHistoryKey is the key of the plane's own record in Histories.
	planeHistoryKey = "plane"
	// eventsSoftLimit is the number of events and release versions from which an answer takes no further machine.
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

// rowsForHistory returns the machines, including tombstones, and prefetches their histories.
func rowsForHistory(t Reader, ids []string) (map[string]*machine.Row, error) {
	var keys [][]byte
	for _, id := range ids {
		keys = append(keys, []byte(id))
	}
	t.PrefetchKeys(Histories, keys)
	return t.Machines(ids)
}

// RecordPresence implements store.Events.
func (s *Core) RecordPresence(ctx context.Context, seen []history.PresenceObservation) error {
	var ids []string
	for _, p := range seen {
		ids = append(ids, p.MachineID)
	}

	return s.update(ctx, func(t *tx) error {
		rows, err := rowsForHistory(t, ids)
		if err != nil {
			return err
		}
		for _, p := range seen {
			if r := rows[p.MachineID]; r != nil && r.Deleted == nil {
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
		doc := wire.Events{Schema: wire.SchemaEvents, DroppedUntil: map[string]wire.Time{}, Events: []wire.Event{},
			CoverageByMachine: map[string]wire.EventCoverage{}}
		plane := historyOf(t, planeHistoryKey)
		if plane.RecordingBegan != 0 {
			doc.RecordedSince = wire.TimeOrNil(time.Unix(plane.RecordingBegan, 0))
		}

		doc.Events = append(doc.Events, plane.Events(wire.MachineSortKey{}, since, now)...)
		versions := 0
		for group := range slices.Chunk(ids, 50) {
			rows, err := rowsForHistory(t, group)
			if err != nil {
				return doc, err
			}

			for _, id := range group {
				appendHistory(&doc, t, id, rows[id], plane, since, now)
				versions += len(doc.CoverageByMachine[id].VersionByRelease)
				doc.MachinesCovered++
				if len(doc.Events)+versions >= eventsSoftLimit {
					doc.SortByTime()
					return doc, nil
				}
			}
		}

		doc.SortByTime()
		return doc, nil
	})
}

// appendHistory adds a machine's events and their coverage. r can be a tombstone, or nil.
func appendHistory(doc *wire.Events, t Reader, id string, r *machine.Row, plane history.Log, since, now time.Time) {
	if r == nil || r.Deleted != nil {
		if d, ok, _ := getRecord[history.Deleted](t, Histories, deletedHistoryPrefix+id); ok {
			appendEvents(doc, wire.MachineSortKey{Name: d.Machine.Name, ID: id}, d.Log, since, now)
			doc.CoverageByMachine[id] = d.Coverage(r, plane)
		}
		return
	}

	log := historyOf(t, id)
	present := history.SnapshotOf(r)
	log.DropContradictedPeriods(present)
	log.OpenMissingPeriods(present, r.LastCheckIn)

	appendEvents(doc, wire.MachineSortKey{Name: r.Name, ID: id}, log, since, now)
	doc.CoverageByMachine[id] = log.Coverage(r, plane, now)
}

func appendEvents(doc *wire.Events, of wire.MachineSortKey, log history.Log, since, now time.Time) {
	doc.Events = append(doc.Events, log.Events(of, since, now)...)
	if log.DroppedThrough > max(0, since.Unix()) {
		doc.DroppedUntil[of.ID] = wire.Time{Time: time.Unix(log.DroppedThrough, 0)}
	}
}
