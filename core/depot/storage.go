package depot

import (
	"context"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// Storage is a depot as a person's computer uses it. Its methods are safe for concurrent use.
type Storage interface {
	// Get returns an object's bytes, which are not verified yet, or ErrObjectNotFound.
	Get(ctx context.Context, o Object) ([]byte, error)
	// Locate returns where Get downloads an object. It does not use the network, and always returns the client.
	Locate(o Object) (client *Client, objectURL string, err error)
	// Reserve reserves space for one batch.
	Reserve(ctx context.Context, r ReserveOptions) (Reservation, error)
	// Shelf returns the shelf of the team with this identity. It does not use the network.
	Shelf(team string) Shelf
	// Close closes the idle connections.
	Close()
}

// ReserveOptions describes the reservation that a batch needs.
type ReserveOptions struct {
	Until             time.Time
	SlotLimitBytes    int64 // of each slot
	NeedsFullLifetime bool  // orders will depend on the reservation, so it must last for all of Reservation.Until
	// Sign signs a message with the person's SSH key, in wire.NamespaceRoom. It is called at most once.
	Sign func(message []byte) ([]byte, error)
	// SigningNeedsTouch says that a signature needs the person, who must not be asked for a depot that is down.
	SigningNeedsTouch bool
	// UseEmergencySpace asks a full built-in depot for its reserve, which has room for a few small objects. It needs a full key.
	UseEmergencySpace bool
}

// Reservation is reserved space in a depot. Its methods do not use the network.
type Reservation interface {
	// Until returns when the grants and URLs end. That can be earlier than ReserveOptions.Until.
	Until() time.Time
	// Grant returns the right to write to a slot. The right may be limited to the named streams.
	Grant(slot Slot, streams ...string) (wire.DepotGrant, error)
	// ObjectURL returns the path and query with which everybody can get an object from the URL of the grants.
	ObjectURL(Object) (string, error)
}

// ReserveTimeout is how long Reserve waits for each answer of the depot.
const ReserveTimeout = 5 * time.Second
