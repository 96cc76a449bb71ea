package store

import (
	"context"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// Timeline records the breaks in a store's history. Package rollback explains it.
type Timeline struct {
	// EpochMilli is the time of the last restore or noticed rollback, in Unix milliseconds, or 0. It only grows.
	EpochMilli         int64     `json:"epoch,omitempty"`
	UnresolvedRollback *Rollback `json:"rollback,omitempty"` // nil unless one is unresolved
	// LastReplayedEntry is the last lost entry that was replayed for the latest rollback.
	LastReplayedEntry wire.AuditHead `json:"replayed,omitzero"`
}

// Rollback is an unresolved rollback of the store.
type Rollback struct {
	NoticedAt        time.Time `json:"noticed_at"`
	HighestLostEntry uint64    `json:"lost_entry"`     // the lost part of the audit log reached at least this entry
	LastHeldOrder    uint64    `json:"last_order"`     // the orders up to this number are held
	SetAsideLogs     []string  `json:"logs,omitempty"` // the paths of the audit sinks that were set aside, on any replica
}

// RollbackEvidence proves that an audit entry existed which the store does not contain.
type RollbackEvidence struct {
	Epoch        int64 // a Timeline.EpochMilli that is not later than the entry's loss
	LostEntrySeq uint64
	Witness      string // for the audit log
	LogPath      string // the path of a log that contains the entry, or ""
}

// Timelines is the part of a store that handles rollbacks.
type Timelines interface {
	Timeline(ctx context.Context) (Timeline, error)
	// RecordRollback begins a new epoch and holds the existing orders, unless the evidence is from an earlier epoch. It
	// reports whether it did.
	RecordRollback(ctx context.Context, e RollbackEvidence, now time.Time) (noted bool, err error)
	// ResolveRollback voids the held orders, and all sessions, invitations and approvals. It returns ErrChanged, and leaves the
	// rollback unresolved, if the store is no longer in the given epoch.
	ResolveRollback(ctx context.Context, epoch int64, actor string, now time.Time) (VoidedCounts, error)
	// SetLastReplayedEntry sets Timeline.LastReplayedEntry.
	SetLastReplayedEntry(ctx context.Context, last wire.AuditHead) error
}
