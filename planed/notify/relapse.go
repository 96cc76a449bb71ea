package notify

import (
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// A recovery that the receiver keeps rejecting must not hide the machine's next problem. After overtakeAfterFailures failures, that
// problem is sent anyway, and the outdated recovery is withdrawn. It is withdrawn only once the problem is sent, so the
// last message about a machine stays true. A recovery never withdraws a report of a problem.

// isRecovery reports whether the event says that a group's problem has ended, and all its machines are known.
func (q *queuedEvent) isRecovery() bool {
	recoveries := []string{wire.NotifyManyReturned, wire.NotifyManyUnblocked, wire.NotifyManyRecovered}
	return q.Machines != nil && q.Group != nil && slices.Contains(recoveries, q.Event)
}

// withdrawRecoveries takes machines whose problem was just sent out of the unsent recoveries among the earlier events.
func withdrawRecoveries(earlier []queuedEvent, topic problem, machines ...string) {
	relapsed := map[string]bool{}
	for _, id := range machines {
		relapsed[id] = true
	}

	for i := range earlier {
		if q := &earlier[i]; !q.sentOrWithdrawn && q.isRecovery() && q.ProblemTopic == topic {
			q.removeMachines(relapsed)
		}
	}
}

// removeMachines takes machines out of a recovery.
func (q *queuedEvent) removeMachines(ids map[string]bool) {
	rest := slices.DeleteFunc(slices.Clone(q.Machines), func(id string) bool { return ids[id] })
	if len(rest) == len(q.Machines) {
		return
	}
	if len(rest) == 0 {
		q.sentOrWithdrawn = true
		return
	}

	named := slices.DeleteFunc(slices.Clone(q.Group.FirstMachines), func(m wire.MachineSortKey) bool { return ids[m.ID] })
	if len(named) == 0 { // the event has only the IDs of the others
		named = []wire.MachineSortKey{{ID: rest[0]}}
	}
	q.Machines = rest
	q.Group = &wire.MachineGroup{Count: len(rest), FirstMachines: named}

	why := cause{kind: q.ProblemTopic}
	if len(rest) == 1 {
		single := wire.Notification{Machine: wire.Machine{ID: named[0].ID}}
		setEventAndSummary(&single, named[0].Name, why)
		q.Summary = single.Summary
		return
	}
	_, predicate := why.groupEventAndPhrase()
	q.Summary = fmt.Sprintf("%d machines %s: %s", len(rest), predicate, sampleNames(named, len(rest)))
}

// scheduleRelapse takes a condition that the machine has, and that counts as reported. If the receiver has kept rejecting a
// recovery in between, it returns the schedule for reporting the condition again. Otherwise it returns nil.
func (n *Notifier) scheduleRelapse(c condition, now time.Time) *pendingEvent {
	switch s := n.unreportedConditions[c]; {
	case s == nil, s.isRelapse:
		return s
	case s.failures >= overtakeAfterFailures, s.endsUnsentRelapse:
		return &pendingEvent{noticedAt: now, notBefore: now.Add(n.debounceDelay(c.kind, true)), isRelapse: true}
	}
	return nil
}

// scheduleChange returns the schedule for a condition that has begun or ended since it was last reported.
func (n *Notifier) scheduleChange(c condition, begins bool, now time.Time) *pendingEvent {
	s := n.unreportedConditions[c]
	if s != nil && !s.isRelapse {
		return s
	}
	return &pendingEvent{noticedAt: now, notBefore: now.Add(n.debounceDelay(c.kind, begins)), endsUnsentRelapse: s != nil}
}
