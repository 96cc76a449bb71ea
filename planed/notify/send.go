package notify

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/redact"
)

// A message that is not sent holds back the later ones about the same machine. But if the receiver keeps rejecting it, that
// must not silence the machine. So, right after another failed attempt, those that cannot contradict it may pass.

const (
	// overtakeAfterFailures is how often a message must fail before others may pass it.
	overtakeAfterFailures = 3
	// everyMachine is the subject of a group whose machines are not all known.
	everyMachine = "*"
	// anyProblem is the topic of a message that any other about its subject may contradict.
	anyProblem = ^problem(0)
)

// message is an event that is ready to be sent.
type message struct {
	*pendingEvent
	subjects   []string // machine IDs, or the kind of a problem
	topic      problem  // two messages about a subject can contradict each other only if their topics overlap
	isRecovery bool     // of a group; see relapse.go
	// send returns true if the message no longer waits.
	send func() (done bool, err error)
}

// messageHold says which messages about a subject must wait for the rest of the round.
type messageHold struct {
	holdsAllTopics bool
	heldTopics     problem
	// rejectedRecoveryTopics has the topics of rejected recoveries. They hold back only messages whose topic is unknown.
	rejectedRecoveryTopics problem
}

// sendInOrder sends messages, oldest first, for at most sendBudget.
func (n *Notifier) sendInOrder(ctx context.Context, messages []message) error {
	slices.SortStableFunc(messages, func(a, b message) int { return a.readyAt.Compare(b.readyAt) })
	started := time.Now()
	for _, m := range messages {
		hasTime := ctx.Err() == nil && time.Since(started) <= sendBudget
		if !n.isHeld(m.subjects, m.topic) && n.retry.allowSend(&m.deliveryHistory) && hasTime {
			done, err := m.send()
			if err != nil {
				return err
			}
			if done {
				continue
			}
		}
		n.holdLaterMessages(m)
	}

	return nil
}

func (n *Notifier) isHeld(subjects []string, topic problem) bool {
	return n.holdBySubject[everyMachine].holdsAllTopics || slices.ContainsFunc(subjects, func(subject string) bool {
		h := n.holdBySubject[subject]
		followsRejectedRecovery := topic == anyProblem && h.rejectedRecoveryTopics != 0
		return h.holdsAllTopics || h.heldTopics&topic != 0 || followsRejectedRecovery
	})
}

// holdLaterMessages holds back the messages that must follow m.
func (n *Notifier) holdLaterMessages(m message) {
	// Any failure in this round counts, because a receiver that seems down gets only one retry per round.
	keepsFailing := m.failures >= overtakeAfterFailures && n.retry.lastFailureNumber > n.retry.failuresAtRoundStart
	followsRejected := n.isHeld(m.subjects, anyProblem) && !n.isHeld(m.subjects, 0)
	isStuckToo := m.failures > 0 || n.isHeld(m.subjects, m.topic)
	mayBePassed := keepsFailing || (followsRejected && isStuckToo)
	for _, subject := range m.subjects {
		h := n.holdBySubject[subject]
		h.holdsAllTopics = h.holdsAllTopics || !mayBePassed
		if m.isRecovery && keepsFailing {
			h.rejectedRecoveryTopics |= m.topic
		} else {
			h.heldTopics |= m.topic
		}
		n.holdBySubject[subject] = h
	}
}

// sendIfLeader sends a notification if this replica is still the leader. If it returns false, the caller must try again in
// each round.
func (n *Notifier) sendIfLeader(ctx context.Context, doc *wire.Notification, s *pendingEvent) (done bool) {
	if !n.retry.allowSend(&s.deliveryHistory) {
		return false
	}
	if n.Election != nil && n.Election.TryLead(ctx) != n.leaderTerm {
		return false
	}
	return n.send(ctx, doc, s)
}

func (n *Notifier) send(ctx context.Context, doc *wire.Notification, s *pendingEvent) (done bool) {
	err := n.deliver(ctx, doc, s)
	if err == nil || ctx.Err() != nil {
		n.lastSendErr.Store(nil)
		n.hasDroppedEvent = false
		n.retry.recordSuccess()
		return err == nil
	}

	n.lastSendErr.Store(new(redact.Addresses(err.Error())))
	n.retry.recordFailure(&s.deliveryHistory, n.Policy.MinInterval())
	log := n.Log.With("event", doc.Event, "machine", doc.Machine.ID, "error", n.LastSendError())
	if s.shouldDrop(n.Policy.MinInterval()) {
		log.Error("the notification program failed too often; dropping the event")
		n.hasDroppedEvent = true
		return true
	}

	log.Warn("the notification program failed", "retry_in", time.Until(n.retry.retryAt).Round(time.Second).String())
	return false
}
