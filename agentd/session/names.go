package session

import (
	"cmp"
	"context"
	"time"

	"fleet.example/fleet/agentd/activitylog"
	"fleet.example/fleet/core/protocol/wire"
)

// A person has at most one running session with each name. Names keep colleagues on one account from mixing up their
// sessions. They are not access control: everybody can reach any session by its ID.

// caller returns the person who makes a request. At a meeting, that is the name of the person's login, as it is over SSH, so
// both paths find the same sessions.
func (m *Manager) caller(ctx context.Context) string {
	name := activitylog.ActorOf(ctx).Name
	if r, err := m.load(MeetingOf(ctx)); err == nil && r.Meeting != nil {
		return cmp.Or(r.Meeting.Person, name)
	}
	return name
}

func isOwn(s *wire.Session, caller string) bool {
	return s.Order == "" && cmp.Or(s.Person, s.By.Name) == caller
}

// checkNameIsFree returns ErrNameTaken if a session of the caller has the name and may be running.
func (m *Manager) checkNameIsFree(ctx context.Context, name string) error {
	all, err := m.List(ctx)
	for _, s := range all {
		if s.Own && s.Name == name && s.State != wire.SessionExited && s.State != wire.SessionGone {
			return ErrNameTaken
		}
	}
	return err
}

// waitsAfter is how long an alert must stay unanswered before it counts. It exceeds the time between two readings of the facts,
// so the count drops between an answer and the next question, and the plane reports both questions.
const waitsAfter = 35 * time.Second

// CountNamed counts the named sessions of all users that are waiting or unread. Of a user's sessions with one name, only the
// latest counts, because the name leads to no other.
func (m *Manager) CountNamed(ctx context.Context) (counts wire.SessionCounts) {
	all, _ := m.List(ctx) // the readiness probe reports an unreadable directory
	seen := map[[2]string]bool{}
	for _, s := range all {
		key := [2]string{cmp.Or(s.Person, s.By.Name), s.Name}
		switch {
		case s.Name == "", seen[key]:
		case s.WaitingS > 0 && s.WaitingS < waitsAfter.Seconds():
		case s.Alert != "":
			counts.Waiting++
		case s.Unread && s.CutOff != wire.OrderKilled: // a killed session is no news to its user
			counts.Unread++
		}
		seen[key] = true
	}
	return counts
}
