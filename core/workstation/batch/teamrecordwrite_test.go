package batch

import (
	"context"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// watchedDepot grants every reservation, and calls onPut for each object that is stored on its shelf.
type watchedDepot struct {
	depot.Storage
	onPut func()
}

func (d watchedDepot) Shelf(string) depot.Shelf { return watchedShelf{onPut: d.onPut} }

func (watchedDepot) Reserve(_ context.Context, need depot.ReserveOptions) (depot.Reservation, error) {
	return grantsUntil{until: need.Until.UTC()}, nil
}

type grantsUntil struct {
	depot.Reservation
	until time.Time
}

func (g grantsUntil) Until() time.Time { return g.until }

func (g grantsUntil) Grant(depot.Slot, ...string) (wire.DepotGrant, error) {
	return wire.DepotGrant{URL: "https://depot.example", Token: "token", ValidUntil: wire.HashedTime{Time: g.until}}, nil
}

type watchedShelf struct {
	depot.Shelf
	onPut func()
}

func (watchedShelf) List(context.Context, string) ([]depot.ShelfItem, error) { return nil, nil }
func (watchedShelf) Delete(context.Context, depot.Reservation, string) error { return nil }

func (s watchedShelf) Put(context.Context, depot.Reservation, string, []byte, time.Time) error {
	s.onPut()
	return nil
}

func TestRecordIsStoredBeforeOrdersAreSubmitted(t *testing.T) { // R52
	b := newBench(t, 1)
	member, _ := createTeam(t, b.Plane)
	b.SigningKey, b.Depot = member.SigningKey, member.Depot

	hasOrders := func() bool {
		return slices.ContainsFunc(b.parts, func(part wire.BatchSubmission) bool { return len(part.Orders) > 0 })
	}
	storedFirst := false
	b.Depot.Storage = watchedDepot{onPut: func() { storedFirst = !hasOrders() }}
	if _, err := b.submit(t, "true"); err != nil {
		t.Fatal(err)
	}

	if !storedFirst || !hasOrders() {
		t.Errorf("record stored first: %t, orders submitted: %t\n%s", storedFirst, hasOrders(), &b.notes)
	}
}
