package store

import (
	"context"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/history"
	"fleet.example/fleet/planed/machine"
)

// Events is the part of a store that keeps the history of machines and of the plane. A change of health or of a version is
// recorded in the transaction that changes the row. Deleting a machine closes its history (see history.Deleted).
type Events interface {
	// Events returns the history of the plane and of as many of the machines as fit one answer. An unknown machine has none.
	Events(ctx context.Context, machines []string, since, now time.Time) (wire.Events, error)
	// DeletedMachines returns a page of the deleted machines that have events, starting after an ID.
	DeletedMachines(ctx context.Context, after string) (wire.DeletedMachines, error)
	// OpenAbsences returns the start of each recorded absence that has not ended, by machine ID.
	OpenAbsences(ctx context.Context) (map[string]time.Time, error)
	// RecordPresence and RecordPlaneStart apply the methods of history.Log with these names, in one transaction.
	RecordPresence(ctx context.Context, seen []history.PresenceObservation) error
	RecordPlaneStart(ctx context.Context, outage machine.Epoch, now time.Time) error
}
