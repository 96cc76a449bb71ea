package submit

import (
	"context"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/wire"
)

const (
	// outputLife is how long a depot accepts and keeps output after the order's expiry time.
	outputLife = 7 * 24 * time.Hour
	// depotWithin is how long a submission waits for each answer of the depot.
	depotWithin = 5 * time.Second
)

// MakeRoom makes room in a depot with one signature. A person is asked to touch the key only if the depot answers.
func MakeRoom(ctx context.Context, notef func(string, ...any), d *operator.Depot, key Key, until time.Time, limitBytes int64) (depot.Room, error) {
	touch, err := key.NeedsTouch()
	if err != nil {
		return depot.Room{}, err
	}
	if touch {
		within, cancel := context.WithTimeout(ctx, depotWithin)
		defer cancel()
		if err := d.Reach(within); err != nil {
			return depot.Room{}, err
		}
		notef("touch your security key to make room in the depot")
	}
	request, err := d.SignRequest(until, limitBytes, func(message []byte) ([]byte, error) { return key.Sign(message, wire.NamespaceRoom) })
	if err != nil {
		return depot.Room{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, depotWithin)
	defer cancel()
	return d.MakeRoom(ctx, request)
}

// addDepot lets the orders of the entries upload their output. The orders work without it, so a failure is only a note.
func (p *Plan) addDepot(ctx context.Context, entries []*Entry) {
	s := p.by
	if s.Depot == nil || len(entries) == 0 {
		return
	}
	var until time.Time
	for _, e := range entries {
		if end := e.order.ExpiresAt.Add(outputLife); end.After(until) {
			until = end
		}
	}
	room, err := MakeRoom(ctx, s.Call.Notef, s.Depot, s.Key, until, depot.OutputLimit)
	if err != nil {
		if ctx.Err() == nil {
			s.Call.Notef("fleet: %s; the output of this batch stays on the machines", err)
		}
		return
	}
	place := s.Depot.Place()
	readers := []string{s.Depot.Key.Reader()}
	for _, e := range entries {
		o := e.order
		o.Depot = &wire.OrderDepot{
			URL:        place.URL,
			Pin:        place.Pin,
			Token:      room.Token(depot.SlotOf(o.Audience, o.Machine, o.ID, o.ExpiresAt.Time)).Reveal(),
			Readers:    readers,
			LimitBytes: depot.OutputLimit,
			Until:      wire.HashedTime{Time: until},
		}
	}
}

// Uploads reports whether the machine may upload the output of its order. For an order that the plane had already,
// fleet does not know.
func (e *Entry) Uploads() bool { return e.Known || e.order != nil && e.order.Depot != nil }
