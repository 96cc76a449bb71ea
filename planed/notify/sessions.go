package notify

import (
	"cmp"
	"context"
	"math"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// sessionsIntervalRounds is the least time between two notifications about one machine's sessions, in rounds.
const sessionsIntervalRounds = 6

// reportSessions sends a notification when more of a machine's sessions are waiting or unread than were last reported,
// or when another session has taken the place of one. A lower count is only recorded, because the user has dealt with it.
func (n *Notifier) reportSessions(ctx context.Context) error {
	now := time.Now()
	selection := store.Selection{Blocker: machine.SessionsIndexCode, Policy: n.Policy, Now: now}
	found, err := n.Store.FindMachines(ctx, selection, wire.MachineSortKey{}, math.MaxInt)
	if err != nil {
		return err
	}

	current := map[string]bool{}
	for _, m := range found {
		current[m.ID] = true
	}

	for id := range n.state.Sessions {
		if !current[id] {
			delete(n.state.Sessions, id)
			delete(n.state.SessionNotices, id)
			n.stateDirty = true
		}
	}

	for id, s := range n.sessionsDue {
		if !current[id] && now.After(s.dueAt) {
			delete(n.sessionsDue, id)
		}
	}

	for id := range current { // in random order, so that the time limit starves no machine
		if err := n.reportSessionsOf(ctx, id, now); err != nil || time.Since(now) > sendBudget {
			return err
		}
	}

	return nil
}

func (n *Notifier) reportSessionsOf(ctx context.Context, id string, now time.Time) error {
	s := cmp.Or(n.sessionsDue[id], new(pendingEvent))
	if s.failures == 0 {
		s.noticedAt = now
	}

	doc, err := n.newNotification(ctx, id, s)
	if doc == nil {
		return err
	}

	counts := wire.SessionCountsFromFacts(doc.Machine.Facts)
	reported := n.state.Sessions[id]
	baseline := wire.SessionCounts{Waiting: min(counts.Waiting, reported.Waiting), FinishedUnread: min(counts.FinishedUnread, reported.FinishedUnread)}
	notices := wire.SessionNoticeCount(doc.Machine.Facts)
	baselineNotices := min(notices, n.state.SessionNotices[id]) // a restored disk lowers the total
	if (counts != baseline || notices != baselineNotices) && !now.Before(s.dueAt) {
		doc.Event = wire.NotifySessions
		doc.Summary = cmp.Or(doc.Machine.Name, id) + ": " + counts.String()
		if n.sendIfLeader(ctx, doc, s) {
			baseline = counts
			baselineNotices = notices
			s = &pendingEvent{dueAt: now.Add(sessionsIntervalRounds * n.Policy.MinInterval())}
		}
		n.sessionsDue[id] = s
	}

	if baseline != reported || baselineNotices != n.state.SessionNotices[id] {
		n.state.Sessions[id] = baseline
		n.state.SessionNotices[id] = baselineNotices
		n.stateDirty = true
	}

	return nil
}
