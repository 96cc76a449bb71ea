package session

import (
	"cmp"
	"context"
	"encoding/json"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

const (
	// alertThreshold is how long an alert must stay unanswered before it counts. It exceeds the time between two readings of the
	// facts, so one reading falls between an answer and the next question, and both questions are counted.
	alertThreshold = 35 * time.Second
	// noticesFile is in the data directory.
	noticesFile    = "session-notices.json"
	maxNoticesFile = 64 << 10
)

// noticeTally is the content of noticesFile. It is stored so that a restart neither lowers the total nor counts a session again.
type noticeTally struct {
	Total           uint64   `json:"total"`
	CountedSessions []string `json:"counted"` // the sessions that need their user, each with its reason
}

// CountNeedingAttention counts the named sessions of all users that are waiting or unread. Of a user's sessions with one name, only the
// latest counts, because the name leads to no other. `total` is wire.FactSessionNotices. Calls must not overlap.
func (m *Manager) CountNeedingAttention(ctx context.Context) (counts wire.SessionCounts, total uint64) {
	all, _ := m.List(ctx) // the readiness probe reports an unreadable directory
	seen := map[[2]string]bool{}
	var current []string
	for _, s := range all {
		key := [2]string{cmp.Or(s.RelayPerson, s.StartedBy.Name), s.Name}
		switch {
		case s.Name == "", seen[key]:
		case s.AlertWaitingS > 0 && s.AlertWaitingS < alertThreshold.Seconds():
		case s.Alert != "":
			counts.Waiting++
			current = append(current, s.ID+" waiting")
		case s.EndedUnread:
			counts.FinishedUnread++
			current = append(current, s.ID+" unread")
		}

		seen[key] = true
	}

	return counts, m.countNewNotices(current)
}

// countNewNotices adds the new entries to the total, and returns it.
func (m *Manager) countNewNotices(current []string) uint64 {
	path := filepath.Join(filepath.Dir(m.SessionsDir), noticesFile)
	if m.noticeTally == nil {
		m.noticeTally = new(noticeTally)
		content, _ := durable.ReadPrivate(path, maxNoticesFile)
		json.Unmarshal(content, m.noticeTally) // a missing or damaged file starts a new total
	}

	n := m.noticeTally
	if slices.Equal(current, n.CountedSessions) {
		return n.Total
	}

	for _, entry := range current {
		if !slices.Contains(n.CountedSessions, entry) {
			n.Total++
		}
	}

	n.CountedSessions = current
	content, _ := durable.MarshalUpdate(path, n) // it contains only numbers and strings
	if err := durable.WriteFile(path, content, 0o600); err != nil {
		m.Log.Warn("cannot record which sessions were reported; a restart may repeat a notification", "error", err)
	}

	return n.Total
}
