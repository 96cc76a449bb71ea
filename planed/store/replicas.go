package store

import (
	"context"
	"errors"
	"time"
)

// ErrChanged is the error of Share for a record that another replica has changed.
var ErrChanged = errors.New("another replica has changed the record")

// Record is a value that the replicas of a plane share. The store does not interpret the value.
type Record struct {
	Name     string
	Revision int64 // grows with each write; 0 if the record does not exist
	Value    []byte
	Expires  time.Time // from when SweepShared removes the record; zero means never
}

// Replicas is the part of a store through which the replicas of a plane work together. Records
// belong to the running replicas, so backups do not contain them. A store that only one process can
// open keeps them in memory.
type Replicas interface {
	// Ping returns an error if the store can record no checks, because its database is gone or
	// read-only.
	Ping(ctx context.Context) error
	// Shared returns the records whose names start with prefix, in any order and without Expires.
	Shared(ctx context.Context, prefix string) ([]Record, error)
	// Share writes a record if its stored revision is r.Revision. Otherwise, it returns ErrChanged.
	Share(ctx context.Context, r Record) error
	// SweepShared removes the records that have expired.
	SweepShared(ctx context.Context, now time.Time) error
}

type urgent struct{}

// Urgent marks the few small calls without which a replica cannot answer checks. They do not wait behind lists.
func Urgent(ctx context.Context) context.Context { return context.WithValue(ctx, urgent{}, true) }

// IsUrgent reports whether Urgent has marked the context.
func IsUrgent(ctx context.Context) bool { return ctx.Value(urgent{}) != nil }
