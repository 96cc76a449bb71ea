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

// reportWaitingSessions sends a notification when more of a machine's sessions are waiting or unread than were last reported,
// or when another session has taken the place of one. A lower count is only recorded, because the user has dealt with it.
func (n *Notifier) reportWaitingSessions(ctx context.Context) error {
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

	for id := range n.state.ReportedSessions {
		if !current[id] {
			delete(n.state.ReportedSessions, id)
			delete(n.state.ReportedSessionNotices, id)
			n.stateDirty = true
		}
	}

	for id, s := range n.sessionEventByMachine {
		if !current[id] && now.After(s.notBefore) {
			delete(n.sessionEventByMachine, id)
		}
	}

	for id := range current { // in random order, so that the time limit starves no machine
		if err := n.reportWaitingSessionsOf(ctx, id, now); err != nil || time.Since(now) > sendBudget {
			return err
		}
	}

	return nil
}

func (n *Notifier) reportWaitingSessionsOf(ctx context.Context, id string, now time.Time) error {
	s := cmp.Or(n.sessionEventByMachine[id], new(pendingEvent))
	if s.failures == 0 {
		s.noticedAt = now
	}

	doc, err := n.newMachineNotification(ctx, id, s)
	if doc == nil {
		return err
	}

	counts := wire.SessionCountsFromFacts(doc.Machine.Facts)
	reported := n.state.ReportedSessions[id]
	baseline := wire.SessionCounts{Waiting: min(counts.Waiting, reported.Waiting), FinishedUnread: min(counts.FinishedUnread, reported.FinishedUnread)}
	notices := wire.SessionNoticeCount(doc.Machine.Facts)
	baselineNotices := min(notices, n.state.ReportedSessionNotices[id]) // a restored disk lowers the total
	hasNews := counts != baseline || notices != baselineNotices
	if hasNews && !now.Before(s.notBefore) {
		doc.Event = wire.NotifySessions
		doc.Summary = cmp.Or(doc.Machine.Name, id) + ": " + counts.String()
		if n.sendIfLeader(ctx, doc, s) {
			baseline = counts
			baselineNotices = notices
			s = &pendingEvent{notBefore: now.Add(sessionsIntervalRounds * n.Policy.MinInterval())}
		}
		n.sessionEventByMachine[id] = s
	}

	if baseline != reported || baselineNotices != n.state.ReportedSessionNotices[id] {
		n.state.ReportedSessions[id] = baseline
		n.state.ReportedSessionNotices[id] = baselineNotices
		n.stateDirty = true
	}

	return nil
}
