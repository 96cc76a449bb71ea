package history

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// lastReport has what a wire.EventCoverage needs from a machine's row. Its times are Unix seconds.
type lastReport struct {
	AdmittedAt       int64             `json:"admitted"`
	KnownUntil       int64             `json:"until,omitempty"` // wire.EventCoverage.Until; 0 if the machine never checked in
	AgentVersion     string            `json:"agent,omitempty"`
	VersionByRelease map[string]string `json:"releases,omitempty"`
}

func (l *Log) lastReportOf(row *machine.Row, now time.Time) lastReport {
	present := SnapshotOf(row)
	r := lastReport{AdmittedAt: row.AdmittedAt.Unix(), AgentVersion: present.agentVersion, VersionByRelease: present.versionByRelease}
	switch {
	case !l.AbsentSince().IsZero():
		r.KnownUntil = now.Unix()
	case present.hasJoined && !row.LastCheckIn.IsZero(): // the silence since then may turn out to be an absence
		r.KnownUntil = min(row.LastCheckIn.Unix(), now.Unix())
	}
	return r
}

// Coverage returns what the log of an existing machine covers. plane is the plane's own log.
func (l *Log) Coverage(row *machine.Row, plane Log, now time.Time) wire.EventCoverage {
	return l.coverage(l.lastReportOf(row, now), plane)
}

// Coverage is like Log.Coverage. tombstone is the machine's row, or nil.
func (d Deleted) Coverage(tombstone *machine.Row, plane Log) wire.EventCoverage {
	if d.Last != nil {
		return d.Log.coverage(*d.Last, plane)
	}
	if len(d.Log.Entries) == 0 {
		return d.Log.coverage(lastReport{}, plane)
	}

	last := lastReport{AdmittedAt: d.Log.Entries[0].AtUnix, KnownUntil: d.Machine.DeletedAt.Unix()}
	if tombstone != nil {
		last.AdmittedAt = tombstone.AdmittedAt.Unix()
	}
	return d.Log.coverage(last, plane)
}

func (l *Log) coverage(last lastReport, plane Log) wire.EventCoverage {
	at := func(unix int64) *wire.Time { return &wire.Time{Time: time.Unix(unix, 0)} }
	c := wire.EventCoverage{AgentVersion: last.AgentVersion, VersionByRelease: last.VersionByRelease}
	if plane.RecordingBegan != 0 {
		c.From = at(max(plane.RecordingBegan, plane.DroppedThrough, l.DroppedThrough))
	}
	if last.KnownUntil == 0 {
		return c
	}

	c.JoinedAt = at(last.AdmittedAt)
	c.Until = at(last.KnownUntil)
	for _, e := range l.Entries {
		if e.Kind == wire.EventJoined {
			c.JoinedAt = at(e.AtUnix)
		}
	}
	return c
}
