package session

import (
	"time"

	"fleet.example/fleet/agentd/cgroup"
	"fleet.example/fleet/agentd/tasklimit"
)

// A session host terminates a job that uses up a task limit. That leaves the background processes of a command or a
// step that has exited. agentd finds those by their session's cgroup.

// runawayGrace is long enough for a session host to end its own job first, which it does more gently.
const runawayGrace = time.Minute

// runaway is a session whose cgroup has been blamed for a task limit in every sweep since a time.
type runaway struct {
	session string
	since   time.Time
}

// killRunaway kills the processes of a session that has used up a task limit for runawayGrace.
func (m *Manager) killRunaway(now time.Time) {
	session := m.blamedSession()
	if m.isOverdue(session, now) && cgroup.Kill(m.cgroupOf(session)) == nil {
		m.Log.Warn("killed a session's processes because they used up the limit on processes and threads", "session", session)
	}
}

// blamedSession returns the session whose cgroup has used up a task limit, or "".
func (m *Manager) blamedSession() string {
	limit := tasklimit.Reached()
	if limit == 0 || m.cgroupParent() == "" {
		return ""
	}
	for session, tasks := range cgroup.TasksBelow(m.cgroupParent()) {
		if tasklimit.Blames(limit, tasks) {
			return session
		}
	}
	return ""
}

// isOverdue records which session is blamed now, if any, and reports whether it has been for runawayGrace.
func (m *Manager) isOverdue(session string, now time.Time) bool {
	known := m.runaway.Load()
	if known == nil || known.session != session {
		m.runaway.Store(&runaway{session, now})
		return false
	}
	return session != "" && now.Sub(known.since) >= runawayGrace
}
