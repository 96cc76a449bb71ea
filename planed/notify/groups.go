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
// Without Config.Grouped, there is no quiet period, and only waves of absences and returns are grouped.

const (
	// minWave is the least number of absences or returns that are worth waiting for.
	minWave = 5
	// longestQuiet limits the quiet period, in rounds.
	longestQuiet = 30
)

// cause is what the machines of one event have in common.
type cause struct {
	kind   problem
	begins bool
	detail string // the codes of the blockers, or the names of the failing checks
}

// groupKey keeps machines apart that must wait for different events, because a rejected one would hold back the whole group.
type groupKey struct {
	cause
	behind int // see lastQueued
}

// group collects the waiting conditions with one groupKey.
type group struct {
	ripe   []condition
	since  time.Time // when the first of them became ripe
	coming int       // how many more absences or returns may become ripe soon
}

// quiet is the period after an event in which its cause sends no further one.
type quiet struct {
	until  time.Time
	length time.Duration
}

// findGroups judges the waiting conditions that are due, and sorts them by cause.
func (n *Notifier) findGroups(ctx context.Context, now time.Time) (map[groupKey]*group, error) {
	groups := map[groupKey]*group{}
	lastQueued := n.lastQueued()
	for c, s := range n.waiting {
		unjudged := s.ripe.IsZero() && !now.Before(s.due)
		if unjudged && ctx.Err() == nil && time.Since(now) <= roundLimit {
			if err := n.ripen(ctx, c, s, now); err != nil {
				return nil, err
			}
			unjudged = false
		}

		if n.waiting[c] == nil {
			continue
		}

		why := cause{c.kind, n.begins(c), s.detail}
		key := groupKey{why, lastQueued[condition{c.machine, c.kind.topic()}]}
		g := cmp.Or(groups[key], new(group))
		groups[key] = g

		switch {
		case !s.ripe.IsZero():
			g.ripe = append(g.ripe, c)
			if g.since.IsZero() || s.ripe.Before(g.since) {
				g.since = s.ripe
			}
		case c.kind == absent && (unjudged || !why.begins):
			g.coming++
		}
	}

	for key, absences := range groups {
		if key.kind != absent || !key.begins || len(absences.ripe) == 0 {
			continue
		}
		late, err := n.countLate(ctx, now)
		if err != nil {
			return nil, err
		}
		absences.coming += late
	}

	return groups, nil
}

// isOneEvent reports whether the group is large enough to be reported as a whole.
func (n *Notifier) isOneEvent(why cause, g *group) bool {
	if n.Grouped {
		return len(g.ripe) > 1
	}
	return why.kind == absent && len(g.ripe) >= minWave
}

// waits reports whether the group should wait for more machines.
func (n *Notifier) waits(why cause, g *group, now time.Time) bool {
	longestWait := n.lookAhead() + n.Policy.MinInterval()
	if !why.begins {
		longestWait = 3 * n.Policy.Silence() // after an outage, each machine first finishes its backoff
	}
	expectsWave := g.coming > 0 && len(g.ripe)+g.coming >= minWave && now.Sub(g.since) < longestWait
	hasNoRoom := n.isOneEvent(why, g) && len(n.state.Outbox) >= maxOutbox
	return expectsWave || hasNoRoom || now.Before(n.quiet[why].until)
}

// startQuiet follows each event with this cause.
func (n *Notifier) startQuiet(why cause, now time.Time) {
	if !n.Grouped {
		return
	}
	maps.DeleteFunc(n.quiet, func(_ cause, q quiet) bool { return now.Sub(q.until) > q.length })
	length := min(max(n.lookAhead(), 2*n.quiet[why].length), longestQuiet*n.Policy.MinInterval())
	n.quiet[why] = quiet{now.Add(length), length}
}

// lookAhead is the time within which machines that went silent together all become absent. A machine that checks in
// regularly is still present after this time.
func (n *Notifier) lookAhead() time.Duration { return n.Policy.Longest() + n.Policy.MinInterval() }

// countLate returns how many present machines are about to become absent.
func (n *Notifier) countLate(ctx context.Context, now time.Time) (int, error) {
	var counts [2]int
	for i, at := range []time.Time{now, now.Add(n.lookAhead())} {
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
func (n *Notifier) queueGroup(ctx context.Context, why cause, g *group, now time.Time) error {
	machines := &wire.MachineGroup{Count: len(g.ripe), Cause: why.detail}
	if why.kind == absent && why.begins && len(g.ripe) >= minWave {
		present, err := n.Store.FindMachines(ctx, store.Selection{Presence: wire.Present, Policy: n.Policy, Now: now}, wire.MachineSortKey{}, 1)
		if err != nil {
			return err
		}
		machines.CutOff = len(present) == 0
	}

	var all []wire.MachineSortKey
	var ids []string
	for _, c := range g.ripe {
		ids = append(ids, c.machine)
		all = append(all, wire.MachineSortKey{Name: n.waiting[c].name, ID: c.machine})
		n.markReported(c)
	}

	slices.SortFunc(all, wire.MachineSortKey.Compare)
	machines.FirstMachines = slices.Clone(all[:min(len(all), wire.MaxGroupNames)])
	event, predicate := why.describe()
	summary := fmt.Sprintf("%d machines %s: %s", len(all), predicate, examples(all, len(all)))
	if machines.CutOff {
		summary = fmt.Sprintf("%d machines are absent and none is present: the plane seems to be cut off from the network", len(all))
	}

	n.enqueue(queued{Event: event, At: g.since, Summary: summary, Group: machines, Machines: ids, Topic: why.kind.topic()})
	n.startQuiet(why, now)
	return nil
}

// describe returns the event for a group, and what its summary says about the machines.
func (why cause) describe() (event, predicate string) {
	detail := ""
	if why.detail != "" {
		detail = " (" + why.detail + ")"
	}

	switch {
	case why.kind == absent && why.begins:
		return wire.NotifyManyAbsent, "are absent"
	case why.kind == absent:
		return wire.NotifyManyReturned, "have returned"
	case why.kind == blocked && why.begins:
		return wire.NotifyManyBlocked, "are blocked" + detail
	case why.kind == blocked:
		return wire.NotifyManyUnblocked, "are no longer blocked"
	case why.kind == stuck:
		return wire.NotifyManyStuck, "have orders that do not proceed"
	case why.kind == cloned:
		return wire.NotifyManyClones, "seem to be cloned"
	case why.kind == furtherCheck:
		return wire.NotifyManyWarnings, "have another warning " + wire.CodeHealthFailing + detail
	case why.begins:
		return wire.NotifyManyWarnings, "have the warning " + kinds[why.kind].Blocker + detail
	}

	return wire.NotifyManyRecovered, "no longer have the warning " + kinds[why.kind].Blocker
}

// examples names a few of a group's machines, and counts the rest.
func examples(first []wire.MachineSortKey, total int) string {
	var names []string
	for _, m := range first[:min(len(first), 3)] {
		names = append(names, cmp.Or(m.Name, m.ID))
	}
	if len(names) == total {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), total-len(names))
}
