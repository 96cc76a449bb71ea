// Package history decides what the plane remembers of absences, health and versions, and of its own outages.
//
// The invariants: only a change writes. A Log has at most MaxEntries entries, and at most one open period of each kind. Recording
// the same absence or outage again changes nothing, so a restart or a new leader repeats no event.
//
// The audit log does not fit, because its hash chain cannot drop the entries of one machine.
//
// The functions are pure. The package must not know stores or clocks.
package history

import (
	"cmp"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/planed/machine"
)

const (
	// MaxEntries is the number of entries that a Log keeps.
	MaxEntries = 300
	maxDetail  = 160
)

// Log is the stored history of one machine, or of the plane. Its times are Unix seconds.
type Log struct {
	Began   int64   `json:"began,omitempty"`   // for the plane: when it began to record
	Dropped int64   `json:"dropped,omitempty"` // the latest end of an entry that MaxEntries has removed
	Entries []Entry `json:"entries"`
}

// Entry is the stored form of a wire.Event.
type Entry struct {
	Kind   string `json:"kind"`
	Open   bool   `json:"open,omitempty"` // the period has not ended
	At     int64  `json:"at"`
	Until  int64  `json:"until,omitempty"`
	Detail string `json:"detail,omitempty"`
}

// add makes room at the cost of the most frequent kind, so that a bad link does not displace the versions.
func (l *Log) add(e Entry) {
	e.Detail = printable.EscapeAndTruncate(e.Detail, maxDetail)
	l.Entries = append(l.Entries, e)
	if len(l.Entries) <= MaxEntries {
		return
	}

	counts := map[string]int{}
	most := 0
	for _, old := range l.Entries {
		counts[old.Kind]++
		most = max(most, counts[old.Kind])
	}

	i := slices.IndexFunc(l.Entries, func(old Entry) bool { return counts[old.Kind] == most })
	l.Dropped = max(l.Dropped, l.Entries[i].At, l.Entries[i].Until)
	l.Entries = slices.Delete(l.Entries, i, i+1)
}

// openPeriod returns the open period of a kind, or nil.
func (l *Log) openPeriod(kind string) *Entry {
	if i := slices.IndexFunc(l.Entries, func(e Entry) bool { return e.Open && e.Kind == kind }); i >= 0 {
		return &l.Entries[i]
	}
	return nil
}

func (l *Log) endPeriod(kind string, at int64) {
	if e := l.openPeriod(kind); e != nil {
		e.Open = false
		e.Until = max(e.At, at) // the clock can have been set back
	}
}

// PresenceObservation is an observation of one machine.
type PresenceObservation struct {
	Machine     string
	Absent      bool
	LastCheckIn time.Time
	StopReason  string // why its agent has stopped, or ""
}

// AbsentSince returns the start of the open absence, or the zero time.
func (l *Log) AbsentSince() time.Time {
	if e := l.openPeriod(wire.EventAbsent); e != nil {
		return time.Unix(e.At, 0)
	}
	return time.Time{}
}

// RecordPresence begins or ends an absence. Only another check-in ends one.
func (l *Log) RecordPresence(p PresenceObservation) {
	at := p.LastCheckIn.Unix()
	if l.AbsentSince().Unix() == at {
		return
	}

	l.endPeriod(wire.EventAbsent, at)
	if !p.Absent {
		return
	}

	detail := "silent"
	if p.StopReason != "" {
		detail = "stopped: " + p.StopReason
	}
	l.add(Entry{Kind: wire.EventAbsent, Open: true, At: at, Detail: detail})
}

// RecordPlaneStart notes that the plane records events, and the outage before that unless it is zero. It merges outages that overlap.
func (l *Log) RecordPlaneStart(outage machine.Epoch, now time.Time) {
	l.Began = cmp.Or(l.Began, now.Unix())
	if outage.LastAliveAt.IsZero() {
		return
	}

	e := Entry{Kind: wire.EventPlaneDown, At: outage.LastAliveAt.Unix(), Until: outage.OpenedAt.Unix()}
	for i, old := range l.Entries {
		if e.At <= old.Until && old.At <= e.Until {
			l.Entries[i].Until = max(old.Until, e.Until)
			return
		}
	}
	l.add(e)
}

// Events returns the entries that have not ended before "since".
func (l *Log) Events(of wire.MachineSortKey, since, now time.Time) (events []wire.Event) {
	for _, e := range l.Entries {
		event := wire.Event{At: wire.Time{Time: time.Unix(e.At, 0)}, Machine: of.ID, Name: of.Name, Kind: e.Kind, Detail: e.Detail}
		switch {
		case e.Open:
			event.DurationS = new(max(0, now.Unix()-e.At))
		case max(e.At, e.Until) < since.Unix():
			continue
		case e.Until != 0:
			event.EndedAt = wire.TimeOrNil(time.Unix(e.Until, 0))
			event.DurationS = new(e.Until - e.At)
		}
		events = append(events, event)
	}

	return events
}
