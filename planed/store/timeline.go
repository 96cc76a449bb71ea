package store

import (
	"context"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// Timeline records the breaks in a store's history. Package rollback explains it.
type Timeline struct {
	// Epoch is the time of the last restore or noticed rollback, in Unix milliseconds, or 0. It only grows.
	Epoch    int64     `json:"epoch,omitempty"`
	Rollback *Rollback `json:"rollback,omitempty"` // nil unless one is unresolved
	// Replayed is the last lost entry that was replayed for the latest rollback.
	Replayed wire.AuditHead `json:"replayed,omitzero"`
}

// Rollback is an unresolved rollback of the store.
type Rollback struct {
	NoticedAt time.Time `json:"noticed_at"`
	LostEntry uint64    `json:"lost_entry"`     // the lost part of the audit log reached at least this entry
	LastOrder uint64    `json:"last_order"`     // the orders up to this number are held
	Logs      []string  `json:"logs,omitempty"` // the paths of the audit sinks that were set aside, on any replica
}

// Evidence proves that an audit entry existed which the store does not contain.
type Evidence struct {
	Epoch   int64 // a Timeline.Epoch that is not later than the entry's loss
	Entry   uint64
	Witness string // for the audit log
	Log     string // the path of a log that contains the entry, or ""
}

// Timelines is the part of a store that handles rollbacks.
type Timelines interface {
	Timeline(ctx context.Context) (Timeline, error)
	// NoteRollback begins a new epoch and holds the existing orders, unless the evidence is from an earlier epoch. It
	// reports whether it did.
	NoteRollback(ctx context.Context, e Evidence, now time.Time) (noted bool, err error)
	// ResolveRollback voids the held orders, and all sessions, invitations and approvals. It returns ErrChanged, and leaves the
	// rollback unresolved, if the store is no longer in the given epoch.
	ResolveRollback(ctx context.Context, epoch int64, actor string, now time.Time) (VoidedCounts, error)
	// NoteReplayed sets Timeline.Replayed.
	NoteReplayed(ctx context.Context, last wire.AuditHead) error
}
