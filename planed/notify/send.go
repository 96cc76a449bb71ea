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
	// passAfter is how often a message must fail before others may pass it.
	passAfter = 3
	// everyMachine is the subject of a group whose machines are not all known.
	everyMachine = "*"
	// anyProblem is the topic of a message that any other about its subject may contradict.
	anyProblem = ^problem(0)
)

// message is an event that is ready to be sent.
type message struct {
	*scheduled
	subjects   []string // machine IDs, or the kind of a problem
	topic      problem  // two messages about a subject can contradict each other only if their topics overlap
	isRecovery bool     // of a group; see relapse.go
	// send returns true if the message no longer waits.
	send func() (done bool, err error)
}

// hold says which messages about a subject must wait for the rest of the round.
type hold struct {
	all    bool
	topics problem
	// outdated has the topics of rejected recoveries. They hold back only messages whose topic is unknown.
	outdated problem
}

// sendInOrder sends messages, oldest first, for at most roundLimit.
func (n *Notifier) sendInOrder(ctx context.Context, messages []message) error {
	slices.SortStableFunc(messages, func(a, b message) int { return a.ripe.Compare(b.ripe) })
	started := time.Now()
	for _, m := range messages {
		hasTime := ctx.Err() == nil && time.Since(started) <= roundLimit
		if !n.isHeld(m.subjects, m.topic) && n.retry.allows(&m.delivery) && hasTime {
			done, err := m.send()
			if err != nil {
				return err
			}
			if done {
				continue
			}
		}
		n.holdBehind(m)
	}

	return nil
}

func (n *Notifier) isHeld(subjects []string, topic problem) bool {
	return n.held[everyMachine].all || slices.ContainsFunc(subjects, func(subject string) bool {
		h := n.held[subject]
		return h.all || h.topics&topic != 0 || (topic == anyProblem && h.outdated != 0)
	})
}

// holdBehind holds back the messages that must follow m.
func (n *Notifier) holdBehind(m message) {
	// Any failure in this round counts, because a receiver that seems down gets only one retry per round.
	keepsFailing := m.failures >= passAfter && n.retry.failures > n.retry.beforeRound
	followsRejected := n.isHeld(m.subjects, anyProblem) && !n.isHeld(m.subjects, 0)
	isStuckToo := m.failures > 0 || n.isHeld(m.subjects, m.topic)
	mayBePassed := keepsFailing || (followsRejected && isStuckToo)
	for _, subject := range m.subjects {
		h := n.held[subject]
		h.all = h.all || !mayBePassed
		if m.isRecovery && keepsFailing {
			h.outdated |= m.topic
		} else {
			h.topics |= m.topic
		}
		n.held[subject] = h
	}
}

// attempt sends a notification if this replica is still the leader. If it returns false, the caller must try again in
// each round.
func (n *Notifier) attempt(ctx context.Context, doc *wire.Notification, s *scheduled) (done bool) {
	if !n.retry.allows(&s.delivery) || (n.Election != nil && n.Election.TryLead(ctx) != n.term) {
		return false
	}
	return n.send(ctx, doc, s)
}

func (n *Notifier) send(ctx context.Context, doc *wire.Notification, s *scheduled) (done bool) {
	err := n.Send(ctx, doc)
	if err == nil || ctx.Err() != nil {
		n.failure.Store(nil)
		n.retry.noteSuccess()
		return err == nil
	}

	n.failure.Store(new(redact.Addresses(err.Error())))
	n.retry.noteFailure(&s.delivery, n.Policy.MinInterval())
	log := n.Log.With("event", doc.Event, "machine", doc.Machine.ID, "error", n.Failure())
	if s.isDropped(n.Policy.MinInterval()) {
		log.Error("the notification program failed too often; dropping the event")
		return true
	}

	log.Warn("the notification program failed", "retry_in", time.Until(n.retry.until).Round(time.Second).String())
	return false
}
