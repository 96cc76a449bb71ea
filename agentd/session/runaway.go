package session

import (
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/agentd/cgroup"
	"fleet.example/fleet/agentd/tasklimit"
)

// A session host terminates a job that uses up a task limit. That leaves the background processes of a command or a
// step that has exited. agentd finds those by their session's cgroup.

// runawayGrace is long enough for a session host to end its own job first, which it does more gently.
const runawayGrace = time.Minute

// runaway is a session's cgroup that has been blamed for a task limit in every sweep since a time.
type runaway struct {
	session string
	since   time.Time
}

// killRunaway kills the cgroup below `parent` that has used up `limit` for runawayGrace. See tasklimit.Reached.
func (m *Manager) killRunaway(parent string, limit int, now time.Time) {
	session := blamedCgroup(parent, limit)
	switch known := m.runaway.Load(); {
	case session == "":
		m.runaway.Store(nil)
	case known == nil || known.session != session:
		m.runaway.Store(&runaway{session, now})
	case now.Sub(known.since) >= runawayGrace:
		if cgroup.Kill(filepath.Join(parent, session)) == nil {
			m.Log.Warn("killed a session's processes because they used up the limit on processes and threads", "session", session, "limit", limit)
		}
	}
}

// blamedCgroup returns the name of the cgroup below `parent` that has used up `limit`, or "".
func blamedCgroup(parent string, limit int) string {
	if parent == "" || limit == 0 {
		return ""
	}
	entries, _ := os.ReadDir(parent)
	for _, e := range entries {
		if e.IsDir() && tasklimit.Blames(limit, cgroup.Tasks(filepath.Join(parent, e.Name()))) {
			return e.Name()
		}
	}
	return ""
}
