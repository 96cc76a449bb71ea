package kvstore

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

const timelineKey = "timeline"

// maxLogs limits store.Rollback.Logs.
const maxLogs = 64

func timelineOf(t Reader) (store.Timeline, error) {
	timeline, _, err := get[store.Timeline](t, PlaneFacts, timelineKey)
	return timeline, err
}

// Timeline implements store.Timelines.
func (s *Core) Timeline(ctx context.Context) (store.Timeline, error) {
	return RunWithResult(ctx, s.backend.ViewMachine, timelineOf)
}

// BeginEpoch acknowledges the loss of everything that a restored store does not contain. A rollback that was unresolved in
// the backup stays unresolved, because the restore does not bring its changes back.
func BeginEpoch(t Tx, now time.Time) error {
	timeline, err := timelineOf(t)
	if err != nil {
		return err
	}
	timeline.Epoch = max(timeline.Epoch+1, now.UnixMilli())
	return t.Put(PlaneFacts, []byte(timelineKey), mustJSON(timeline))
}

// NoteRollback implements store.Timelines.
func (s *Core) NoteRollback(ctx context.Context, e store.Evidence, now time.Time) (bool, error) {
	return updateWithResult(ctx, s, func(t *tx) (bool, error) {
		timeline, err := timelineOf(t)
		isNew := e.Epoch >= timeline.Epoch
		if err != nil || (!isNew && timeline.Rollback == nil) {
			return false, err
		}

		r := cmp.Or(timeline.Rollback, &store.Rollback{NoticedAt: now.UTC()})
		r.LostEntry = max(r.LostEntry, e.Entry)
		if e.Log != "" && !slices.Contains(r.Logs, e.Log) && len(r.Logs) < maxLogs {
			r.Logs = append(r.Logs, e.Log)
		}

		if isNew {
			timeline.Epoch = max(e.Epoch+1, now.UnixMilli())
			timeline.Replayed = wire.AuditHead{}
			r.LastOrder = t.Counter(Orders)
			detail := map[string]string{"lost_entry": strconv.FormatUint(e.Entry, 10), "witness": e.Witness}
			t.Append(audit.Event{At: now, Actor: "plane", Action: "plane.rollback", Subject: "plane", Detail: detail})
		}

		timeline.Rollback = r
		return isNew, t.Put(PlaneFacts, []byte(timelineKey), mustJSON(timeline))
	})
}

// ResolveRollback implements store.Timelines. It clears the rollback last, so that it can be repeated after an interruption.
func (s *Core) ResolveRollback(ctx context.Context, epoch int64, actor string, now time.Time) (store.VoidedCounts, error) {
	before, err := s.Timeline(ctx)
	if err != nil || before.Rollback == nil {
		return store.VoidedCounts{}, err
	}

	isHeld := func(e order.QueueEntry) bool { return e.HeldByRollback(before.Rollback.LastOrder) }
	orders, err := s.endMatchingOrders(ctx, staticSelector(isHeld), func(o *order.Order) []audit.Event { return o.VoidForRestore(actor, now) })
	if err != nil {
		return store.VoidedCounts{}, err
	}

	return updateWithResult(ctx, s, func(t *tx) (store.VoidedCounts, error) {
		voided := store.VoidedCounts{Orders: orders}
		timeline, err := timelineOf(t)
		if err != nil {
			return voided, err
		}
		if timeline.Epoch != epoch {
			return voided, store.ErrChanged
		}

		for table, count := range map[Table]*int{Sessions: &voided.Sessions, Invitations: &voided.Invitations, Approvals: &voided.Enrollments} {
			err := deleteWhere(t, table, func(struct{}) bool {
				*count++
				return true
			})
			if err != nil {
				return voided, err
			}
		}

		timeline.Rollback = nil
		t.Put(PlaneFacts, []byte(timelineKey), mustJSON(timeline))
		return voided, t.Append(audit.Event{At: now, Actor: actor, Action: "plane.recover", Subject: "plane"})
	})
}

// NoteReplayed implements store.Timelines.
func (s *Core) NoteReplayed(ctx context.Context, last wire.AuditHead) error {
	return s.backend.Update(ctx, func(t Tx) error {
		timeline, err := timelineOf(t)
		if err != nil {
			return err
		}
		timeline.Replayed = last
		return t.Put(PlaneFacts, []byte(timelineKey), mustJSON(timeline))
	})
}

// markRolledBack sets Entry.HeldForRollback in a queue.
func markRolledBack(t Reader, queue []order.QueueEntry) error {
	if len(queue) == 0 {
		return nil
	}
	timeline, err := timelineOf(t)
	if timeline.Rollback == nil {
		return err
	}
	for i := range queue {
		queue[i].HeldForRollback = queue[i].HeldByRollback(timeline.Rollback.LastOrder)
	}
	return nil
}
