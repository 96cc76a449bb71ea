package history

import (
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// The limits on the histories of deleted machines. Beyond the last two, the earliest deletions go first.
const (
	DeletedRetention   = 400 * 24 * time.Hour
	maxDeletedMachines = 10_000
	maxDeletedBytes    = 64 << 20
)

// Deleted is the stored history of a deleted machine. It has no open period, and never changes.
type Deleted struct {
	Machine wire.FormerMachine `json:"machine"`
	Log     Log                `json:"log"`
}

// Close ends a machine's history. row is the machine just before its deletion.
func (l Log) Close(row *machine.Row, now time.Time) Deleted {
	present := SnapshotOf(row)
	l.DropContradictedPeriods(present)
	l.OpenMissingPeriods(present, row.LastCheckIn)
	for _, kind := range []string{wire.EventAbsent, wire.EventUnhealthy, wire.EventBlocked} {
		l.endPeriod(kind, now.Unix())
	}

	if len(l.Entries) > 0 { // short-lived machines without events must not displace the others
		l.add(Entry{Kind: wire.EventDeleted, AtUnix: now.Unix()})
	}
	last := wire.FormerMachine{ID: row.ID, Name: row.Name, Owner: row.Owner, Labels: maps.Clone(row.Labels), DeletedAt: wire.Time{Time: now},
		Replaced: row.Replaced}
	return Deleted{last, l}
}

// IsWorthKeeping reports whether the record has events, or may be the link between a device's predecessor and its successor.
func (d Deleted) IsWorthKeeping() bool { return len(d.Log.Entries) > 0 || d.Machine.Replaced != nil }

// StoredDeletion describes a stored Deleted.
type StoredDeletion struct {
	Key       string
	DeletedAt time.Time
	Bytes     int
}

// ExpiredDeletions returns those that are beyond a limit. It reorders its argument.
func ExpiredDeletions(all []StoredDeletion, now time.Time) []StoredDeletion {
	slices.SortFunc(all, func(a, b StoredDeletion) int { return b.DeletedAt.Compare(a.DeletedAt) })
	total := 0
	for i, d := range all {
		total += d.Bytes
		if i == maxDeletedMachines || total > maxDeletedBytes || now.Sub(d.DeletedAt) >= DeletedRetention {
			return all[i:]
		}
	}
	return nil
}
