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

// reportedChecks has the failing checks of one machine that were reported, by the detail of their warnings. The value is when the
// check was first seen to pass again, or zero.
type reportedChecks map[string]time.Time

func failingChecks(m *wire.Machine) reportedChecks {
	checks := reportedChecks{}
	for _, b := range m.Readiness.Blockers {
		if b.Code == wire.CodeHealthFailing {
			checks[b.Detail] = time.Time{}
		}
	}
	return checks
}

func (n *Notifier) findNewFailingChecks(ctx context.Context) error {
	if len(n.unhealthyToRecheck) == 0 {
		for id, reported := range n.state.ReportedByMachine {
			if reported&unhealthy != 0 {
				n.unhealthyToRecheck = append(n.unhealthyToRecheck, id)
			}
		}
	}

	started := time.Now()
	for range min(len(n.unhealthyToRecheck), checksPerRound) {
		id := n.unhealthyToRecheck[0]
		n.unhealthyToRecheck = n.unhealthyToRecheck[1:]
		if err := n.findNewFailingChecksOf(ctx, id, started); err != nil || time.Since(started) > sendBudget {
			return err
		}
	}

	return nil
}

// findNewFailingChecksOf adds the condition newFailingCheck to n.unreported, from where reportMachineProblems sends it.
func (n *Notifier) findNewFailingChecksOf(ctx context.Context, id string, now time.Time) error {
	if n.state.ReportedByMachine[id]&unhealthy == 0 {
		return nil
	}

	doc, err := n.newMachineNotification(ctx, id, new(pendingEvent))
	if doc == nil {
		return err
	}

	c := condition{id, newFailingCheck}
	if !n.isInScope(doc.Machine.Labels) {
		delete(n.unreportedConditions, c)
		return nil
	}

	known := n.state.ReportedChecks[id] // nil if an older planed has reported the machine
	current := failingChecks(&doc.Machine)
	fresh := maps.Clone(current)
	maps.DeleteFunc(fresh, func(detail string, _ time.Time) bool {
		_, reported := known[detail]
		return reported
	})

	if known != nil && len(fresh) > 0 {
		s := cmp.Or(n.unreportedConditions[c], &pendingEvent{noticedAt: now})
		s.failingChecks = fresh
		s.causeDetail = fresh.names()
		n.unreportedConditions[c] = s
		return nil
	}

	delete(n.unreportedConditions, c)
	for detail, passing := range known { // a check that flaps is reported once
		passing = cmp.Or(passing, now)
		if _, fails := current[detail]; !fails && now.Sub(passing) < n.debounceDelay(unhealthy, false) {
			current[detail] = passing
		}
	}

	n.stateDirty = n.stateDirty || !maps.Equal(known, current)
	n.state.ReportedChecks[id] = current
	return nil
}

// safeCheckPattern matches a detail whose name no chat would format. A machine has chosen that name.
var safeCheckPattern = regexp.MustCompile(`^the health check ((?:release/)?[\w.+=-]{1,100}) `)

// names lists the checks for a summary.
func (checks reportedChecks) names() string {
	var names []string
	for _, detail := range slices.Sorted(maps.Keys(checks)) {
		if found := safeCheckPattern.FindStringSubmatch(detail); found != nil {
			names = append(names, found[1])
		}
	}
	return strings.Join(names, ", ")
}
