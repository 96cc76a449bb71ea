package history

import (
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// The limits on the histories of deleted machines. Beyond the last two, the machines without events go first, and then the
// earliest deletions.
const (
	DeletedRetention   = 400 * 24 * time.Hour
	maxDeletedMachines = 10_000
	maxDeletedBytes    = 64 << 20
)

// Deleted is the stored history of a deleted machine. It has no open period, and never changes.
type Deleted struct {
	Machine wire.FormerMachine `json:"machine"`
	Log     Log                `json:"log"`
	Last    *lastReport        `json:"last,omitempty"` // nil if an older planed deleted the machine
}

// Close ends a machine's history. row is the machine just before its deletion.
func (l Log) Close(row *machine.Row, now time.Time) Deleted {
	present := SnapshotOf(row)
	report := l.lastReportOf(row, now)
	l.DropContradictedPeriods(present)
	l.OpenMissingPeriods(present, row.LastCheckIn)
	for _, kind := range []string{wire.EventAbsent, wire.EventUnhealthy, wire.EventBlocked} {
		l.endPeriod(kind, now.Unix())
	}

	if len(l.Entries) > 0 || present.hasJoined {
		l.add(Entry{Kind: wire.EventDeleted, AtUnix: now.Unix()})
	}
	last := wire.FormerMachine{ID: row.ID, Name: row.Name, Owner: row.Owner, Labels: maps.Clone(row.Labels), DeletedAt: wire.Time{Time: now},
		Replaced: row.Replaced}
	return Deleted{Machine: last, Log: l, Last: &report}
}

// IsWorthKeeping reports whether the record has events, or may be the link between a device's predecessor and its successor.
func (d Deleted) IsWorthKeeping() bool { return len(d.Log.Entries) > 0 || d.Machine.Replaced != nil }

// IsUneventful reports whether the machine only joined and was deleted.
func (d Deleted) IsUneventful() bool {
	isEvent := func(e Entry) bool { return e.Kind != wire.EventJoined && e.Kind != wire.EventDeleted }
	return d.Machine.Replaced == nil && !slices.ContainsFunc(d.Log.Entries, isEvent)
}

// StoredDeletion describes a stored Deleted.
type StoredDeletion struct {
	Key          string
	DeletedAt    time.Time
	Bytes        int
	IsUneventful bool // see Deleted.IsUneventful
}

// ExpiredDeletions returns those that are beyond a limit. Short-lived machines without events never displace the others. It
// reorders its argument.
func ExpiredDeletions(all []StoredDeletion, now time.Time) (expired []StoredDeletion) {
	slices.SortFunc(all, func(a, b StoredDeletion) int {
		switch {
		case a.IsUneventful == b.IsUneventful:
			return b.DeletedAt.Compare(a.DeletedAt)
		case a.IsUneventful:
			return 1
		}
		return -1
	})

	count, total := 0, 0
	for _, d := range all {
		isTooOld := now.Sub(d.DeletedAt) >= DeletedRetention
		if !isTooOld {
			count++
			total += d.Bytes
		}
		if isTooOld || count > maxDeletedMachines || total > maxDeletedBytes {
			expired = append(expired, d)
		}
	}
	return expired
}
