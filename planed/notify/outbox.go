package notify

import (
	"context"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// queuedEvent is an event that is not about one machine. It waits in the saved state until it is sent.
type queuedEvent struct {
	Event       string             `json:"event"`
	At          time.Time          `json:"at"`
	Summary     string             `json:"summary"`
	Group       *wire.MachineGroup `json:"group,omitempty"`
	Expiry      *wire.Expiry       `json:"expiry,omitempty"`
	Batch       *wire.Batch        `json:"batch,omitempty"`
	ProblemKind string             `json:"kind,omitempty"`
	// Machines has the IDs of the whole group, and ProblemTopic their problem. Released planes save neither.
	Machines     []string `json:"machines,omitempty"`
	ProblemTopic problem  `json:"topic,omitempty"`
	pendingEvent
	sentOrWithdrawn bool
}

const (
	// maxOutbox limits the queued events. Further ones are noticed again when there is room.
	maxOutbox = 100
	// expiryIntervalRounds is how often the Notifier polls for certificates and tokens that expire, in rounds.
	expiryIntervalRounds = 6
)

func (n *Notifier) enqueue(event queuedEvent) {
	event.readyAt = time.Now()
	n.state.Outbox = append(n.state.Outbox, event)
	n.stateDirty = true
}

// subjectsAndTopic returns the subjects and the topic of the event's message.
func (q *queuedEvent) subjectsAndTopic() (subjects []string, topic problem) {
	switch {
	case q.Machines != nil:
		return q.Machines, q.ProblemTopic
	case q.Group != nil:
		for _, m := range q.Group.FirstMachines {
			subjects = append(subjects, m.ID)
		}
		if len(subjects) < q.Group.Count {
			subjects = append(subjects, everyMachine)
		}
		return subjects, anyProblem
	case q.ProblemKind != "":
		return []string{q.ProblemKind}, anyProblem
	}

	return []string{q.Event}, 0
}

// sendWithOutbox sends the queued events and the events of single machines.
func (n *Notifier) sendWithOutbox(ctx context.Context, singles []message) error {
	var messages []message
	for i := range n.state.Outbox {
		q := &n.state.Outbox[i]
		m := message{pendingEvent: &q.pendingEvent, isRecovery: q.isRecovery(), send: func() (bool, error) { return n.sendQueued(ctx, i), nil }}
		m.subjects, m.topic = q.subjectsAndTopic()
		messages = append(messages, m)
	}
	err := n.sendInOrder(ctx, append(messages, singles...))
	n.state.Outbox = slices.DeleteFunc(n.state.Outbox, func(q queuedEvent) bool { return q.sentOrWithdrawn })
	return err
}

func (n *Notifier) sendQueued(ctx context.Context, index int) (done bool) {
	q := &n.state.Outbox[index]
	doc := &wire.Notification{Schema: wire.SchemaNotification, Event: q.Event, NoticedAt: wire.Time{Time: q.At}, PlaneURL: n.PlaneURL(),
		Summary: q.Summary, Group: q.Group, Expiry: q.Expiry, Batch: q.Batch, ProblemKind: q.ProblemKind}
	q.warningCode = selectionByProblem[q.ProblemTopic].Blocker
	if !n.sendIfLeader(ctx, doc, &q.pendingEvent) {
		return false
	}

	wasDropped := n.retry.failedInThisRound(&q.deliveryHistory)
	if q.Event == wire.NotifyProblem && wasDropped { // a problem that lasts is queued again
		maps.DeleteFunc(n.state.ReportedProblems, func(_, summary string) bool { return summary == q.Summary })
	}
	if !q.isRecovery() {
		withdrawRecoveries(n.state.Outbox[:index], q.ProblemTopic, q.Machines...)
	}

	q.sentOrWithdrawn = true
	n.stateDirty = true
	return true
}

// lastQueuedPositions maps each machine and topic to the position of the last unsent event about them, counting from 1.
func (n *Notifier) lastQueuedPositions() map[condition]int {
	last := map[condition]int{}
	for i, q := range n.state.Outbox {
		for _, id := range q.Machines {
			last[condition{id, q.ProblemTopic}] = i + 1
		}
	}
	return last
}

// queueExpiryWarnings queues one event when a certificate or token is about to expire, and one when a certificate has expired.
func (n *Notifier) queueExpiryWarnings(ctx context.Context) error {
	now := time.Now()
	if now.Sub(n.expiryPolledAt) < expiryIntervalRounds*n.Policy.MinInterval() {
		return nil
	}

	soon, err := n.ExpiryWatch.Expiring(ctx, asOwner, now)
	if err != nil {
		return err
	}

	n.expiryPolledAt = now
	var warned []wire.Expiry
	for _, e := range soon {
		known := slices.ContainsFunc(n.state.WarnedExpiries, func(w wire.Expiry) bool { return w.Summary() == e.Summary() })
		if !known && len(n.state.Outbox) >= maxOutbox {
			continue
		}
		if !known {
			n.enqueue(queuedEvent{Event: wire.NotifyExpiring, At: now, Summary: e.Summary(), Expiry: &e})
		}
		warned = append(warned, e)
	}

	n.stateDirty = n.stateDirty || len(warned) != len(n.state.WarnedExpiries)
	n.state.WarnedExpiries = warned
	return nil
}
