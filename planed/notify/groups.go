package notify

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

// Machines whose problem has the same cause are reported as one event.
//
// The first machine with a cause is reported without delay. Further ones wait for a quiet period, and are then reported
// together. The period doubles while the cause keeps spreading.
//
// Absences can also be foreseen. Machines that go silent at the same moment become absent over one check-in interval. When the
// first of them is absent, the others have already missed a check-in, so the Notifier waits for them. Each wait has a limit, so a
// fleet in which machines always come and go is still reported.
//
// Without Config.GroupAllKinds, there is no quiet period, and only waves of absences and returns are grouped.

const (
	// minWaveSize is the least number of absences or returns that are worth waiting for.
	minWaveSize = 5
	// maxQuietRounds limits the quiet period, in rounds.
	maxQuietRounds = 30
)

// cause is what the machines of one event have in common.
type cause struct {
	kind         problem
	problemBegan bool
	detail       string // the codes of the blockers, or the names of the failing checks
}

// groupKey keeps machines apart that must wait for different events, because a rejected one would hold back the whole group.
type groupKey struct {
	cause
	afterOutboxPosition int // see lastQueuedPositions
}

// conditionGroup collects the waiting conditions with one groupKey.
type conditionGroup struct {
	readyConditions []condition
	firstReadyAt    time.Time // when the first of them became ready
	expectedMore    int       // how many more absences or returns may become ready soon
}

// quietPeriod is the period after an event in which its cause sends no further one.
type quietPeriod struct {
	until  time.Time
	length time.Duration
}

// findGroups judges the waiting conditions that are due, and sorts them by cause.
func (n *Notifier) findGroups(ctx context.Context, now time.Time) (map[groupKey]*conditionGroup, error) {
	groups := map[groupKey]*conditionGroup{}
	lastQueued := n.lastQueuedPositions()
	started := time.Now() // later than now if the searches had to wait for other destinations
	for c, s := range n.unreportedConditions {
		unjudged := s.readyAt.IsZero() && !now.Before(s.notBefore)
		if unjudged && ctx.Err() == nil && time.Since(started) <= sendBudget {
			if err := n.markReadyOrPostpone(ctx, c, s, now); err != nil {
				return nil, err
			}
			unjudged = false
		}

		if n.unreportedConditions[c] == nil {
			continue
		}

		why := cause{c.kind, n.isProblemStart(c), s.causeDetail}
		key := groupKey{why, lastQueued[condition{c.machine, c.kind.messageTopic()}]}
		g := cmp.Or(groups[key], new(conditionGroup))
		groups[key] = g

		switch {
		case !s.readyAt.IsZero():
			g.readyConditions = append(g.readyConditions, c)
			if g.firstReadyAt.IsZero() || s.readyAt.Before(g.firstReadyAt) {
				g.firstReadyAt = s.readyAt
			}
		case c.kind == absent && (unjudged || !why.problemBegan):
			g.expectedMore++
		}
	}

	for key, absences := range groups {
		if key.kind != absent || !key.problemBegan || len(absences.readyConditions) == 0 {
			continue
		}
		late, err := n.countNearlyAbsent(ctx, now)
		if err != nil {
			return nil, err
		}
		absences.expectedMore += late
	}

	return groups, nil
}

// reportsAsGroup reports whether the group is large enough to be reported as a whole.
func (n *Notifier) reportsAsGroup(why cause, g *conditionGroup) bool {
	if n.GroupAllKinds {
		return len(g.readyConditions) > 1
	}
	return why.kind == absent && len(g.readyConditions) >= minWaveSize
}

// awaitsMoreMachines reports whether the group should wait for more machines.
func (n *Notifier) awaitsMoreMachines(why cause, g *conditionGroup, now time.Time) bool {
	longestWait := n.absenceWaveDuration() + n.Policy.MinInterval()
	if !why.problemBegan {
		longestWait = 3 * n.Policy.AbsenceTimeout() // after an outage, each machine first finishes its backoff
	}
	expectsWave := g.expectedMore > 0 && len(g.readyConditions)+g.expectedMore >= minWaveSize && now.Sub(g.firstReadyAt) < longestWait
	hasNoRoom := n.reportsAsGroup(why, g) && len(n.state.Outbox) >= maxOutbox
	return expectsWave || hasNoRoom || now.Before(n.quietByCause[why].until)
}

// startQuietPeriod follows each event with this cause.
func (n *Notifier) startQuietPeriod(why cause, now time.Time) {
	if !n.GroupAllKinds {
		return
	}
	maps.DeleteFunc(n.quietByCause, func(_ cause, q quietPeriod) bool { return now.Sub(q.until) > q.length })
	length := min(max(n.absenceWaveDuration(), 2*n.quietByCause[why].length), maxQuietRounds*n.Policy.MinInterval())
	n.quietByCause[why] = quietPeriod{now.Add(length), length}
}

// absenceWaveDuration is the time within which machines that went silent together all become absent. A machine that checks in
// regularly is still present after this time.
func (n *Notifier) absenceWaveDuration() time.Duration {
	return n.Policy.LongestInterval() + n.Policy.MinInterval()
}

// countNearlyAbsent returns how many present machines are about to become absent.
func (n *Notifier) countNearlyAbsent(ctx context.Context, now time.Time) (int, error) {
	var counts [2]int
	for i, at := range []time.Time{now, now.Add(n.absenceWaveDuration())} {
		found, err := n.Store.FindMachines(ctx, store.Selection{Presence: wire.Absent, Policy: n.Policy, Now: at}, wire.MachineSortKey{}, math.MaxInt)
		if err != nil {
			return 0, err
		}
		counts[i] = len(found)
	}
	return max(0, counts[1]-counts[0]), nil
}

// queueGroup puts the event of a group into the outbox. It stays there even if the machines recover before it can be sent,
// as they do when the plane itself was cut off.
func (n *Notifier) queueGroup(ctx context.Context, why cause, g *conditionGroup, now time.Time) error {
	machines := &wire.MachineGroup{Count: len(g.readyConditions), Cause: why.detail}
	isWaveOfAbsences := why.kind == absent && why.problemBegan && len(g.readyConditions) >= minWaveSize
	if isWaveOfAbsences && n.Scope == nil {
		present, err := n.Store.FindMachines(ctx, store.Selection{Presence: wire.Present, Policy: n.Policy, Now: now}, wire.MachineSortKey{}, 1)
		if err != nil {
			return err
		}
		machines.PlaneCutOff = len(present) == 0
	}

	var all []wire.MachineSortKey
	var ids []string
	for _, c := range g.readyConditions {
		ids = append(ids, c.machine)
		all = append(all, wire.MachineSortKey{Name: n.unreportedConditions[c].machineName, ID: c.machine})
		n.markReported(c)
	}

	slices.SortFunc(all, wire.MachineSortKey.Compare)
	machines.FirstMachines = slices.Clone(all[:min(len(all), wire.MaxGroupNames)])
	event, predicate := why.groupEventAndPhrase()
	summary := fmt.Sprintf("%d machines %s: %s", len(all), predicate, sampleNames(all, len(all)))
	if machines.PlaneCutOff {
		summary = fmt.Sprintf("%d machines are absent and none is present: the plane seems to be cut off from the network", len(all))
	}

	n.enqueue(queuedEvent{Event: event, At: g.firstReadyAt, Summary: summary, Group: machines, Machines: ids, ProblemTopic: why.kind.messageTopic()})
	n.startQuietPeriod(why, now)
	return nil
}

// groupEventAndPhrase returns the event for a group, and what its summary says about the machines.
func (why cause) groupEventAndPhrase() (event, predicate string) {
	detail := ""
	if why.detail != "" {
		detail = " (" + shortenList(why.detail) + ")"
	}

	switch {
	case why.kind == absent && why.problemBegan:
		return wire.NotifyManyAbsent, "are absent"
	case why.kind == absent:
		return wire.NotifyManyReturned, "have returned"
	case why.kind == blocked && why.problemBegan:
		return wire.NotifyManyBlocked, "are blocked" + detail
	case why.kind == blocked:
		return wire.NotifyManyUnblocked, "are no longer blocked"
	case why.kind == stuck:
		return wire.NotifyManyStuck, "have orders that do not proceed"
	case why.kind == cloned:
		return wire.NotifyManyClones, "seem to be cloned"
	case why.kind == newFailingCheck:
		return wire.NotifyManyWarnings, "have another warning " + wire.CodeHealthFailing + detail
	case why.problemBegan:
		return wire.NotifyManyWarnings, "have the warning " + selectionByProblem[why.kind].Blocker + detail
	}

	return wire.NotifyManyRecovered, "no longer have the warning " + selectionByProblem[why.kind].Blocker
}

// maxListBytes limits a list in a summary. With the names of a few machines, the summary then stays well below the 2,000
// characters that Discord accepts.
const maxListBytes = 1000

// shortenList shortens a list whose items are separated by ", ", and counts those that it leaves out.
func shortenList(list string) string {
	if len(list) <= maxListBytes {
		return list
	}
	end := max(strings.LastIndex(list[:maxListBytes], ", "), 0)
	return fmt.Sprintf("%s and %d more", list[:end], strings.Count(list[end:], ", "))
}

// sampleNames names a few of a group's machines, and counts the rest.
func sampleNames(first []wire.MachineSortKey, total int) string {
	var names []string
	for _, m := range first[:min(len(first), 3)] {
		names = append(names, cmp.Or(m.Name, m.ID))
	}
	if len(names) == total {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), total-len(names))
}
