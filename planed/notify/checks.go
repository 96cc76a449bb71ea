package notify

import (
	"cmp"
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// A machine has one condition for all its health checks. This file reports the checks that begin to fail while that condition
// lasts, so that a known small fault does not hide a new one.

// checksPerRound limits the rows that one round reads. With more unhealthy machines, each is looked at less often.
const checksPerRound = 500

// knownChecks has the failing checks of one machine that were reported, by the detail of their warnings. The value is when the
// check was first seen to pass again, or zero.
type knownChecks map[string]time.Time

func failingChecks(m *wire.Machine) knownChecks {
	checks := knownChecks{}
	for _, b := range m.Readiness.Blockers {
		if b.Code == wire.CodeHealthFailing {
			checks[b.Detail] = time.Time{}
		}
	}
	return checks
}

func (n *Notifier) reportChecks(ctx context.Context) error {
	if len(n.unchecked) == 0 {
		for id, reported := range n.state.Reported {
			if reported&unhealthy != 0 {
				n.unchecked = append(n.unchecked, id)
			}
		}
	}

	started := time.Now()
	for range min(len(n.unchecked), checksPerRound) {
		id := n.unchecked[0]
		n.unchecked = n.unchecked[1:]
		if err := n.reportChecksOf(ctx, id, started); err != nil || time.Since(started) > roundLimit {
			return err
		}
	}

	return nil
}

// reportChecksOf adds the condition furtherCheck to n.waiting, from where reportMachines sends it.
func (n *Notifier) reportChecksOf(ctx context.Context, id string, now time.Time) error {
	if n.state.Reported[id]&unhealthy == 0 {
		return nil
	}

	doc, err := n.about(ctx, id, new(scheduled))
	if doc == nil {
		return err
	}

	known := n.state.Checks[id] // nil if an older planed has reported the machine
	current := failingChecks(&doc.Machine)
	fresh := maps.Clone(current)
	maps.DeleteFunc(fresh, func(detail string, _ time.Time) bool {
		_, reported := known[detail]
		return reported
	})

	c := condition{id, furtherCheck}
	if known != nil && len(fresh) > 0 {
		s := cmp.Or(n.waiting[c], &scheduled{noticed: now})
		s.checks = fresh
		s.detail = fresh.names()
		n.waiting[c] = s
		return nil
	}

	delete(n.waiting, c)
	for detail, passing := range known { // a check that flaps is reported once
		passing = cmp.Or(passing, now)
		if _, fails := current[detail]; !fails && now.Sub(passing) < n.debounceDelay(unhealthy, false) {
			current[detail] = passing
		}
	}

	n.changed = n.changed || !maps.Equal(known, current)
	n.state.Checks[id] = current
	return nil
}

// plainCheck matches a detail whose name no chat would format. A machine has chosen that name.
var plainCheck = regexp.MustCompile(`^the health check ((?:release/)?[\w.+=-]{1,100}) `)

// names lists the checks for a summary.
func (checks knownChecks) names() string {
	var names []string
	for _, detail := range slices.Sorted(maps.Keys(checks)) {
		if found := plainCheck.FindStringSubmatch(detail); found != nil {
			names = append(names, found[1])
		}
	}
	return strings.Join(names, ", ")
}
