package notify

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

// A wave is a number of machines that become absent or return together. It is reported as one event.
//
// Machines that go silent at the same moment become absent over one check interval. When the first of them is absent,
// the others have already missed a check, so the Notifier can see the wave coming and waits for it. A single absent
// machine is not delayed. Each wait has a limit, so a fleet in which machines always come and go is still reported.

// minWave is the least number of machines in a wave.
const minWave = 5

// wave collects the waiting absences, or the waiting returns.
type wave struct {
	begins bool
	ripe   []condition
	since  time.Time // when the first of them became ripe
	coming int       // how many more may become ripe soon
}

// formWaves moves complete waves into the outbox. The result says whether absences (true) and returns (false) have to
// wait, because a wave of them is still gathering.
func (n *Notifier) formWaves(ctx context.Context, now time.Time) (gathering map[bool]bool, err error) {
	absences := &wave{begins: true}
	returns := &wave{}
	for c, s := range n.waiting {
		if c.kind != absent {
			continue
		}
		w := returns
		if n.begins(c) {
			w = absences
		}
		unjudged := s.ripe.IsZero() && !now.Before(s.due)
		if unjudged && ctx.Err() == nil && time.Since(now) <= roundLimit {
			if err := n.ripen(ctx, c, s, now); err != nil {
				return nil, err
			}
			unjudged = false
		}
		switch {
		case !s.ripe.IsZero():
			w.add(c, s.ripe)
		case unjudged, w == returns && n.waiting[c] != nil:
			w.coming++
		}
	}
	if len(absences.ripe) > 0 {
		late, err := n.countLate(ctx, now)
		if err != nil {
			return nil, err
		}
		absences.coming += late
	}
	gathering = map[bool]bool{}
	for _, w := range []*wave{absences, returns} {
		switch {
		case len(w.ripe) == 0 || len(w.ripe)+w.coming < minWave:
		case w.coming > 0 && now.Sub(w.since) < n.longestGathering(w), len(n.state.Outbox) >= maxOutbox:
			gathering[w.begins] = true
		case len(w.ripe) >= minWave:
			if err := n.queueWave(ctx, w, now); err != nil {
				return nil, err
			}
		}
	}
	return gathering, nil
}

func (w *wave) add(c condition, ripe time.Time) {
	w.ripe = append(w.ripe, c)
	if w.since.IsZero() || ripe.Before(w.since) {
		w.since = ripe
	}
}

// lookAhead is the time within which machines that went silent together all become absent. A machine that checks
// regularly is still present after this time.
func (n *Notifier) lookAhead() time.Duration { return n.Policy.Longest() + n.Policy.MinGap() }

func (n *Notifier) longestGathering(w *wave) time.Duration {
	if w.begins {
		return n.lookAhead() + n.Policy.MinGap()
	}
	return 3 * n.Policy.Silence() // after an outage, each machine first finishes its backoff
}

// countLate returns how many present machines are about to become absent.
func (n *Notifier) countLate(ctx context.Context, now time.Time) (int, error) {
	var counts [2]int
	for i, at := range []time.Time{now, now.Add(n.lookAhead())} {
		found, err := n.Store.FindMachines(ctx, store.Selection{Presence: wire.Absent, Policy: n.Policy, Now: at}, wire.MachinePlace{}, math.MaxInt)
		if err != nil {
			return 0, err
		}
		counts[i] = len(found)
	}
	return max(0, counts[1]-counts[0]), nil
}

// queueWave puts the event of a wave into the outbox. It stays there even if the machines return before it can be sent,
// as they do when the plane itself was cut off.
func (n *Notifier) queueWave(ctx context.Context, w *wave, now time.Time) error {
	group := &wire.MachineGroup{Count: len(w.ripe)}
	if w.begins {
		present, err := n.Store.FindMachines(ctx, store.Selection{Presence: wire.Present, Policy: n.Policy, Now: now}, wire.MachinePlace{}, 1)
		if err != nil {
			return err
		}
		group.CutOff = len(present) == 0
	}
	var all []wire.MachinePlace
	for _, c := range w.ripe {
		all = append(all, wire.MachinePlace{Name: n.waiting[c].name, ID: c.machine})
		n.markReported(c)
	}
	slices.SortFunc(all, wire.MachinePlace.Compare)
	group.First = slices.Clone(all[:min(len(all), wire.MaxGroupNames)])
	var names []string
	for _, m := range all[:3] {
		names = append(names, cmp.Or(m.Name, m.ID))
	}
	examples := fmt.Sprintf("%s and %d more", strings.Join(names, ", "), len(all)-len(names))
	event := queued{Event: wire.NotifyManyAbsent, At: w.since, Group: group}
	switch {
	case group.CutOff:
		event.Summary = fmt.Sprintf("%d machines are absent and none is present: the plane seems to be cut off from the network", len(all))
	case w.begins:
		event.Summary = fmt.Sprintf("%d machines are absent: %s", len(all), examples)
	default:
		event.Event = wire.NotifyManyReturned
		event.Summary = fmt.Sprintf("%d machines have returned: %s", len(all), examples)
	}
	n.enqueue(event)
	return nil
}
