package wire

import (
	"fmt"
	"strconv"
	"strings"
)

// A machine reports these facts only if its owner has set the custom fact FactReportSessions to "yes".
const (
	FactReportSessions  = "report_sessions"
	FactSessionsWaiting = "sessions_waiting"
	FactSessionsUnread  = "sessions_unread"
	// FactSessionNotices increases whenever a session starts waiting or finishes unread, even if the two counts stay the same.
	FactSessionNotices = "session_notices"
)

// SessionCounts counts the named sessions of a machine that need their user. The plane learns only numbers about them.
type SessionCounts struct {
	Waiting        int `json:"waiting"` // rang the bell or sent a notification, and nobody has typed since
	FinishedUnread int `json:"unread"`  // finished, and nobody has read the output
}

// MachineSessions is an entry of Overview.SessionsNeedingUser.
type MachineSessions struct {
	Name   string        `json:"name"` // the machine's name
	ID     string        `json:"id"`   // the machine's ID
	Counts SessionCounts `json:"counts"`
}

// MaxMachineSessions limits Overview.SessionsNeedingUser.
const MaxMachineSessions = 10

// SessionCountsFromFacts reads the counts in a machine's facts. A missing or invalid count is 0.
func SessionCountsFromFacts(facts map[string]string) SessionCounts {
	count := func(key string) int {
		n, err := strconv.ParseUint(facts[key], 10, 16)
		if err != nil {
			return 0
		}
		return int(n)
	}
	return SessionCounts{Waiting: count(FactSessionsWaiting), FinishedUnread: count(FactSessionsUnread)}
}

// SessionNoticeCount reads FactSessionNotices. It returns 0 for an older agent.
func SessionNoticeCount(facts map[string]string) uint64 {
	n, _ := strconv.ParseUint(facts[FactSessionNotices], 10, 32)
	return n
}

// String describes the counts that are not 0.
func (c SessionCounts) String() string {
	var parts []string
	add := func(n int, singular, plural string) {
		if n == 1 {
			parts = append(parts, "1 session "+singular)
		} else if n > 1 {
			parts = append(parts, fmt.Sprintf("%d sessions %s", n, plural))
		}
	}
	add(c.Waiting, "is waiting for input", "are waiting for input")
	add(c.FinishedUnread, "has finished and is unread", "have finished and are unread")
	return strings.Join(parts, ", ")
}
