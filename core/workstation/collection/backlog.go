package collection

import "time"

// Backlog is how much a machine had left to send at some time.
type Backlog struct {
	Bytes int64     `json:"bytes"`
	At    time.Time `json:"at"`
	// HasGrown means that it was no less than the time before.
	HasGrown bool `json:"grown,omitempty"`
}

// NoteBacklog records what a machine's latest archive left for later, and reports whether that has failed to shrink on two
// days running. A shorter period would fail a machine that produces by day and catches up at night, and a single one a machine that
// was away.
func (m *Machine) NoteBacklog(job string, bytes int64, now time.Time) (isStalled bool) {
	earlier, found := m.Backlogs[job]
	if bytes <= 0 {
		delete(m.Backlogs, job)
	} else if now.Sub(earlier.At) >= 24*time.Hour {
		if m.Backlogs == nil {
			m.Backlogs = map[string]Backlog{}
		}
		m.Backlogs[job] = Backlog{Bytes: bytes, At: now, HasGrown: found && bytes >= earlier.Bytes}
		return earlier.HasGrown && m.Backlogs[job].HasGrown
	}
	return false
}

// Shares divides the depot's room among the selected machines, which are the keys of "dirs". Those with a backlog get half of it
// in addition, so that idle machines cannot starve them. If unfinished uploads filled the depot, none could finish.
func (c *Collection) Shares(job string, room int64, dirs map[string]string) map[string]int64 {
	var behind []string
	for id := range dirs {
		if c.Machines[id].Backlogs[job].Bytes > 0 {
			behind = append(behind, id)
		}
	}

	shares := map[string]int64{}
	if len(behind) > 0 {
		room /= 2
	}
	for _, id := range behind {
		shares[id] = room / int64(len(behind))
	}
	for id := range dirs {
		shares[id] = max(shares[id]+room/int64(len(dirs)), 256<<10)
	}
	return shares
}
