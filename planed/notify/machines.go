package notify

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/attention"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// problem is a bit set of a machine's problems. The bit values are stored in Config.StateFile.
type problem uint8

const (
	absent problem = 1 << iota
	blocked
	cloned
	versionFailed
	unhealthy
	stuck
	depotBlocked
	// newFailingCheck is never stored: see checks.go.
	newFailingCheck
)

// messageTopic returns message.topic for one kind of problem.
func (p problem) messageTopic() problem {
	if p == newFailingCheck {
		return unhealthy
	}
	return p
}

// selectionByProblem maps each kind of problem to the selection that finds the affected machines. Notifier.stuckMachines
// has the rest.
var selectionByProblem = map[problem]store.Selection{
	absent:        {Presence: wire.Absent},
	blocked:       attention.CandidateSelection(wire.ConcernBlocked),
	cloned:        attention.CandidateSelection(wire.ConcernClone),
	versionFailed: attention.CandidateSelection(wire.ConcernVersion),
	unhealthy:     attention.CandidateSelection(wire.ConcernHealth),
	depotBlocked:  attention.CandidateSelection(wire.ConcernDepot),
}

// condition is one kind of problem on one machine.
type condition struct {
	machine string
	kind    problem // exactly one bit
}

// debounceDelay returns how long to wait before reporting that a condition has begun or ended.
func (n *Notifier) debounceDelay(kind problem, begins bool) time.Duration {
	switch {
	case !begins:
		// A single check-in keeps a machine present for Policy.AbsenceTimeout. Wait longer than that, so that one check-in alone
		// does not count as the end of an absence.
		return n.Policy.AbsenceTimeout() * 3 / 2
	case kind == blocked:
		return n.Policy.AbsenceTimeout() / 2 // a start or an update often blocks a machine for a few seconds
	}
	return 0
}

// findChangedConditions finds the machine problems that have begun or ended since they were last reported, and stores them in
// n.unreported.
func (n *Notifier) findChangedConditions(ctx context.Context, now time.Time) error {
	current := map[string]problem{}
	for id := range n.state.ReportedByMachine {
		current[id] = 0
	}

	for kind, sel := range selectionByProblem {
		sel.Policy, sel.Now = n.Policy, now
		found, err := n.Store.FindMachines(ctx, sel, wire.MachineSortKey{}, math.MaxInt)
		if err != nil {
			return err
		}
		for _, m := range found {
			current[m.ID] |= kind
		}
	}

	for _, m := range n.stuckMachines {
		current[m.ID] |= stuck
	}

	if err := n.addProblemsOutsideScope(ctx, current, now); err != nil {
		return err
	}

	waiting := map[condition]*pendingEvent{}
	for id, has := range current {
		known := anyProblem
		if has&absent != 0 {
			known &^= blocked | versionFailed | unhealthy | depotBlocked // report no change of an absent machine's blockers, because they are outdated
		}
		differs := has ^ n.state.ReportedByMachine[id]

		for kind := absent; kind <= depotBlocked; kind <<= 1 {
			switch c := (condition{id, kind}); {
			case known&kind == 0:
			case differs&kind != 0:
				waiting[c] = n.scheduleChange(c, has&kind != 0, now)
			case has&kind != 0:
				if s := n.scheduleRelapse(c, now); s != nil {
					waiting[c] = s
				}
			}
		}
	}

	for c, s := range n.unreportedConditions {
		if c.kind == newFailingCheck && current[c.machine]&unhealthy != 0 {
			waiting[c] = s
		}
	}

	n.unreportedConditions = waiting
	return nil
}

func (n *Notifier) reportMachineProblems(ctx context.Context) error {
	now := time.Now()
	if err := n.findChangedConditions(ctx, now); err != nil {
		return err
	}

	groups, err := n.findGroups(ctx, now)
	if err != nil {
		return err
	}

	for key, g := range groups {
		switch why := key.cause; {
		case len(g.readyConditions) == 0, n.awaitsMoreMachines(why, g, now):
			delete(groups, key)
		case n.reportsAsGroup(why, g):
			if err := n.queueGroup(ctx, why, g, now); err != nil {
				return err
			}
			delete(groups, key)
		}
	}

	var singles []message
	for key, g := range groups {
		for _, c := range g.readyConditions {
			if s := n.unreportedConditions[c]; s != nil {
				send := func() (bool, error) { return n.reportCondition(ctx, c, key.cause, now) }
				singles = append(singles, message{pendingEvent: s, subjects: []string{c.machine}, topic: c.kind.messageTopic(), send: send})
			}
		}
	}

	// Events that became ripe together must have the same order in each round.
	slices.SortFunc(singles, func(a, b message) int { return cmp.Compare(a.topic, b.topic) })
	return n.sendWithOutbox(ctx, singles)
}

// reportCondition sends the notification about a condition of one machine, if it still applies.
func (n *Notifier) reportCondition(ctx context.Context, c condition, why cause, now time.Time) (done bool, _ error) {
	s := n.unreportedConditions[c]
	if s == nil {
		return true, nil
	}

	// Judge it again, because it may have waited for a group or for another attempt.
	if err := n.markReadyOrPostpone(ctx, c, s, now); err != nil || s.readyAt.IsZero() {
		return true, err
	}

	doc, err := n.newMachineNotification(ctx, c.machine, s)
	if doc == nil {
		return true, err
	}
	if why.problemBegan && !n.isInScope(doc.Machine.Labels) { // the labels have changed since it was judged
		return true, nil
	}

	setEventAndSummary(doc, s.machineName, cause{why.kind, why.problemBegan, s.causeDetail})
	if name := doc.Machine.Name; n.Scope == nil && name != "" && name != s.machineName {
		doc.Summary += " (now named " + name + ")"
	}

	s.warningCode = selectionByProblem[c.kind.messageTopic()].Blocker
	if !n.sendIfLeader(ctx, doc, s) {
		return false, nil
	}
	if why.problemBegan {
		withdrawRecoveries(n.state.Outbox, c.kind.messageTopic(), c.machine)
	}

	n.markReported(c)
	n.startQuietPeriod(why, now)
	return true, nil
}

// isProblemStart reports whether a waiting condition has begun. If not, it has ended.
func (n *Notifier) isProblemStart(c condition) bool {
	return n.state.ReportedByMachine[c.machine]&c.kind == 0 || n.unreportedConditions[c].isRelapse
}

func (n *Notifier) markReported(c condition) {
	if c.kind != newFailingCheck && !n.unreportedConditions[c].isRelapse {
		n.state.ReportedByMachine[c.machine] ^= c.kind
	}

	if n.state.ReportedByMachine[c.machine]&c.kind != 0 {
		n.state.ReportedNames[c.nameKey()] = n.unreportedConditions[c].machineName
	} else {
		delete(n.state.ReportedNames, c.nameKey())
	}

	switch checks := n.unreportedConditions[c].failingChecks; {
	case n.state.ReportedByMachine[c.machine]&unhealthy == 0:
		delete(n.state.ReportedChecks, c.machine)
		delete(n.unreportedConditions, condition{c.machine, newFailingCheck})
	case c.kind == unhealthy:
		n.state.ReportedChecks[c.machine] = checks
	case c.kind == newFailingCheck:
		maps.Copy(n.state.ReportedChecks[c.machine], checks)
	}

	if n.state.ReportedByMachine[c.machine] == 0 {
		delete(n.state.ReportedByMachine, c.machine)
	}

	delete(n.unreportedConditions, c)
	n.stateDirty = true
}

// markReadyOrPostpone decides whether a condition is worth reporting, and sets s.readyAt and its cause accordingly.
func (n *Notifier) markReadyOrPostpone(ctx context.Context, c condition, s *pendingEvent, now time.Time) error {
	row, err := n.machineRow(ctx, c.machine)
	if err != nil {
		return err
	}

	begins := n.isProblemStart(c)
	hasNoRecoveryMessage := c.kind == cloned || c.kind == stuck
	endsSilently := !begins && hasNoRecoveryMessage
	if row == nil || endsSilently {
		s.readyAt = time.Time{}
		n.markReported(c)
		return nil
	}

	if begins && !n.isInScope(row.Labels) {
		s.readyAt = time.Time{}
		delete(n.unreportedConditions, c)
		return nil
	}

	var wait time.Duration
	switch m := row.View(n.Policy, n.Store.Epoch(), now); {
	case c.kind == absent && begins:
		// Poll from time to time, because the label can change.
		wait = min(attention.RemainingAllowedAbsence(row, now), n.Policy.AbsenceTimeout())
	case c.kind == absent:
		wait = n.timeUntilStable(row, s.noticedAt, now)
	case c.kind == blocked && begins:
		s.causeDetail = joinBlockingCodes(&m)
	case c.kind == unhealthy && begins:
		s.failingChecks = failingChecks(&m)
		s.causeDetail = s.failingChecks.names()
	}

	if wait > 0 {
		s.readyAt = time.Time{}
		s.notBefore = now.Add(wait)
		return nil
	}

	s.readyAt = cmp.Or(s.readyAt, now)
	s.machineName = n.nameToReport(c, row)
	return nil
}

// timeUntilStable returns how long to wait before a machine that is present again can count as returned, or 0 if it does.
// Presence is not enough, because it outlasts the last check-in by the whole presence limit. The machine must have checked in
// after the debounce delay, and must not have missed a check-in since.
func (n *Notifier) timeUntilStable(row *machine.Row, noticed, now time.Time) time.Duration {
	policy := n.Policy.WithOwnInterval(row.Reported.OwnInterval)
	stableAt := noticed.Add(policy.AbsenceTimeout() * 3 / 2)
	if row.LastCheckIn.Before(stableAt) || now.Sub(row.LastCheckIn) > policy.LongestInterval()+2*policy.MinInterval() {
		return max(stableAt.Sub(now), policy.MinInterval()/2)
	}
	return 0
}

func joinBlockingCodes(m *wire.Machine) string {
	var codes []string
	for _, b := range m.Readiness.Blockers {
		if b.Blocks() {
			codes = append(codes, b.Code)
		}
	}
	return strings.Join(codes, ", ")
}

// setEventAndSummary fills in doc.Event and doc.Summary.
func setEventAndSummary(doc *wire.Notification, machineName string, why cause) {
	kind, begins := why.kind, why.problemBegan
	m := doc.Machine
	name := cmp.Or(machineName, m.ID)
	switch {
	case kind == absent && begins:
		doc.Event, doc.Summary = wire.NotifyAbsent, name+" is absent"
		switch reason := m.Lifecycle.Reason; {
		case wire.FindBlocker(m.Readiness.Blockers, wire.ConcernBehind) != nil:
			doc.Summary += ": the plane rejects its outdated credential"
		case wire.FindBlocker(m.Readiness.Blockers, wire.ConcernMTLS) != nil:
			doc.Summary += ": it cannot reach the mutual TLS port"
		case m.Lifecycle.State != wire.LifecycleStopped:
		case reason == nil || attention.ShouldHaveRestarted(*reason):
			doc.Summary += ": it is not back from a shutdown"
		default:
			doc.Summary += ": its agent was stopped"
		}
	case kind == absent:
		doc.Event, doc.Summary = wire.NotifyReturned, name+" has returned"
	case kind == blocked && begins:
		doc.Event, doc.Summary = wire.NotifyBlocked, name+" is blocked: "+shortenList(why.detail)
	case kind == newFailingCheck:
		doc.Event, doc.Summary = wire.NotifyWarning, strings.TrimSuffix(name+" has another warning "+wire.CodeHealthFailing+": "+shortenList(why.detail), ": ")
	case kind == blocked:
		doc.Event, doc.Summary = wire.NotifyUnblocked, name+" is no longer blocked"
	case selectionByProblem[kind].Blocker != "" && begins:
		doc.Event, doc.Summary = wire.NotifyWarning, name+" has the warning "+selectionByProblem[kind].Blocker
		if failing := failingReleases(m.Releases); kind == unhealthy && failing != "" {
			doc.Summary += ": " + shortenList(failing)
		}
	case selectionByProblem[kind].Blocker != "":
		doc.Event, doc.Summary = wire.NotifyRecovered, name+" no longer has the warning "+selectionByProblem[kind].Blocker
	case kind == stuck:
		doc.Event, doc.Summary = wire.NotifyStuck, name+" has orders that do not proceed"
	default:
		doc.Event, doc.Summary = wire.NotifyClone, "two machines seem to use the credential of "+name
	}
}

// failingReleases names the versions whose checks fail. It leaves out a name with unusual characters, because a machine has
// chosen it, and a chat would format it.
func failingReleases(releases []wire.MachineRelease) string {
	var names []string
	for _, r := range releases {
		if r.Unhealthy && r.Check() == nil {
			names = append(names, r.String())
		}
	}
	return strings.Join(names, ", ")
}
