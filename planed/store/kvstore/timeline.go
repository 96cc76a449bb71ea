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

// maxRollbackLogs limits store.Rollback.SetAsideLogs.
const maxRollbackLogs = 64

func timelineOf(t Reader) (store.Timeline, error) {
	timeline, _, err := getRecord[store.Timeline](t, PlaneFacts, timelineKey)
	return timeline, err
}

// Timeline implements store.Timelines.
func (s *Core) Timeline(ctx context.Context) (store.Timeline, error) {
	return RunWithResult(ctx, s.backend.ViewForMachineRequest, timelineOf)
}

// BeginTimelineEpoch acknowledges the loss of everything that a restored store does not contain. A rollback that was unresolved in
// the backup stays unresolved, because the restore does not bring its changes back.
func BeginTimelineEpoch(t Tx, now time.Time) error {
	timeline, err := timelineOf(t)
	if err != nil {
		return err
	}
	timeline.EpochMilli = max(timeline.EpochMilli+1, now.UnixMilli())
	return t.Put(PlaneFacts, []byte(timelineKey), mustJSON(timeline))
}

// RecordRollback implements store.Timelines.
func (s *Core) RecordRollback(ctx context.Context, e store.RollbackEvidence, now time.Time) (bool, error) {
	return updateWithResult(ctx, s, func(t *tx) (bool, error) {
		timeline, err := timelineOf(t)
		if err != nil {
			return false, err
		}
		isNew := e.Epoch >= timeline.EpochMilli
		if !isNew && timeline.UnresolvedRollback == nil {
			return false, nil
		}

		r := cmp.Or(timeline.UnresolvedRollback, &store.Rollback{NoticedAt: now.UTC()})
		r.HighestLostEntry = max(r.HighestLostEntry, e.LostEntrySeq)
		if e.LogPath != "" && !slices.Contains(r.SetAsideLogs, e.LogPath) && len(r.SetAsideLogs) < maxRollbackLogs {
			r.SetAsideLogs = append(r.SetAsideLogs, e.LogPath)
		}

		if isNew {
			timeline.EpochMilli = max(e.Epoch+1, now.UnixMilli())
			timeline.LastReplayedEntry = wire.AuditHead{}
			r.LastHeldOrder = t.Counter(Orders)
			detail := map[string]string{"lost_entry": strconv.FormatUint(e.LostEntrySeq, 10), "witness": e.Witness}
			t.AppendAudit(audit.Event{At: now, Actor: "plane", Action: "plane.rollback", Subject: "plane", Detail: detail})
		}

		timeline.UnresolvedRollback = r
		return isNew, t.Put(PlaneFacts, []byte(timelineKey), mustJSON(timeline))
	})
}

// ResolveRollback implements store.Timelines. It clears the rollback last, so that it can be repeated after an interruption.
func (s *Core) ResolveRollback(ctx context.Context, epoch int64, actor string, now time.Time) (store.VoidedCounts, error) {
	before, err := s.Timeline(ctx)
	if err != nil || before.UnresolvedRollback == nil {
		return store.VoidedCounts{}, err
	}

	isHeld := func(e order.QueueEntry) bool { return e.HeldByRollback(before.UnresolvedRollback.LastHeldOrder) }
	orders, err := s.endMatchingOrders(ctx, staticOrderFilter(isHeld), func(o *order.Order) []audit.Event { return o.VoidForRestore(actor, now) })
	if err != nil {
		return store.VoidedCounts{}, err
	}

	return updateWithResult(ctx, s, func(t *tx) (store.VoidedCounts, error) {
		voided := store.VoidedCounts{Orders: orders}
		timeline, err := timelineOf(t)
		if err != nil {
			return voided, err
		}
		if timeline.EpochMilli != epoch {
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

		timeline.UnresolvedRollback = nil
		t.Put(PlaneFacts, []byte(timelineKey), mustJSON(timeline))
		return voided, t.AppendAudit(audit.Event{At: now, Actor: actor, Action: "plane.recover", Subject: "plane"})
	})
}

// SetLastReplayedEntry implements store.Timelines.
func (s *Core) SetLastReplayedEntry(ctx context.Context, last wire.AuditHead) error {
	return s.backend.Update(ctx, func(t Tx) error {
		timeline, err := timelineOf(t)
		if err != nil {
			return err
		}
		timeline.LastReplayedEntry = last
		return t.Put(PlaneFacts, []byte(timelineKey), mustJSON(timeline))
	})
}

// markHeldForRollback sets QueueEntry.HeldForRollback in a queue.
func markHeldForRollback(t Reader, queue []order.QueueEntry) error {
	if len(queue) == 0 {
		return nil
	}
	timeline, err := timelineOf(t)
	if timeline.UnresolvedRollback == nil {
		return err
	}
	for i := range queue {
		queue[i].HeldForRollback = queue[i].HeldByRollback(timeline.UnresolvedRollback.LastHeldOrder)
	}
	return nil
}
