package store

import (
	"context"
	"errors"
	"time"
)

// ErrChanged is returned by PutShared if another replica has changed the record.
var ErrChanged = errors.New("another replica changed the record")

// SharedRecord is a value that the replicas of a plane share. The store does not interpret the value.
type SharedRecord struct {
	Name     string
	Revision int64 // grows with each write; 0 if the record does not exist
	Value    []byte
	Expires  time.Time // SweepShared removes the record after this time; zero means it never expires
}

// Replicas is the part of a store through which the replicas of a plane work together. Its records hold only
// runtime state, so backups do not contain them. A store that only one process can open keeps them in memory.
type Replicas interface {
	// Ping returns an error if the store cannot record check-ins because its database is unreachable or read-only.
	Ping(ctx context.Context) error
	// ListShared returns the records whose names start with prefix, in no particular order. It does not set their
	// Expires field.
	ListShared(ctx context.Context, prefix string) ([]SharedRecord, error)
	// PutShared writes a record if its stored revision is r.Revision. Otherwise, it returns ErrChanged.
	PutShared(ctx context.Context, r SharedRecord) error
	// SweepShared removes the records that have expired.
	SweepShared(ctx context.Context, now time.Time) error
}

type urgentKey struct{}

// WithUrgency returns a context whose store calls do not wait for slow list queries. Use it only for the few small
// calls that a replica needs in order to answer check-ins.
func WithUrgency(ctx context.Context) context.Context {
	return context.WithValue(ctx, urgentKey{}, true)
}

// IsUrgent reports whether WithUrgency has marked the context.
func IsUrgent(ctx context.Context) bool { return ctx.Value(urgentKey{}) != nil }
