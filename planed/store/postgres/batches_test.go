//go:build integration

package postgres

import (
	"bytes"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/storetest"
)

func atBase() time.Time { return storetest.Base }

func BenchmarkBatch(b *testing.B) {
	storetest.BenchmarkBatch(b, open(b, pgtest.NewDatabase(b).DSN(), Options{Now: atBase}))
}

func TestLargeBatchNeedsFewRoundTrips(t *testing.T) {
	db := pgtest.NewDatabase(t)
	proxy := pgtest.NewProxy(t, db.Server.Addr)
	s := open(t, db.DSN(proxy.Addr), Options{Offline: true, Now: atBase}) // without heartbeats, only the test sends statements
	boxes := storetest.ManyBoxes(t, s, 2*wire.MaxOrdersPerRequest)

	// A message that ends with Sync, "S" and the length 4, makes the client wait for the server.
	var trips atomic.Int64
	proxy.CutIf(func(toServer bool, data []byte) bool {
		if toServer && bytes.HasSuffix(data, []byte("S\x00\x00\x00\x04")) {
			trips.Add(1)
		}
		return false
	})

	few := func(what string, err error) {
		t.Helper()
		if n := trips.Swap(0); err != nil || n == 0 || n > int64(len(boxes)/5) {
			t.Errorf("%s takes %d round trips for %d machines: %v", what, n, len(boxes), err)
		}
	}

	ctx, by := t.Context(), storetest.Owner
	storetest.SubmitTo(t, s, "up", wire.Pacing{Canary: 1}, boxes)
	few("submitting", nil)
	_, err := s.Batch(ctx, by.Person, "up", by, storetest.Base)
	few("reading the batch", err)
	for _, f := range []store.OrderFilter{{Batch: "up"}, {}} {
		f.Limit, f.Now = len(boxes), storetest.Base
		_, _, err = s.Orders(ctx, f, by)
		few("listing", err)
	}

	few("finding overdue orders", s.EachOverdueOrder(ctx, store.Selection{Now: storetest.Base.Add(time.Hour)}, by, func(*order.Order, *machine.Row) {}))
	_, err = s.CancelBatch(ctx, by.Person, "up", by, storetest.Base)
	few("cancelling", err)
}

func TestEmptyClaimNeedsNoLedgerLock(t *testing.T) {
	s := open(t, pgtest.NewDatabase(t).DSN(), Options{Now: atBase})
	boxes := storetest.ManyBoxes(t, s, 2)
	storetest.SubmitTo(t, s, "up", wire.Pacing{Canary: 1}, boxes)
	if offer, err := s.ClaimOrder(t.Context(), boxes[0].Request(), order.Claim{MachineIdle: true}); err != nil || offer.Order == nil {
		t.Fatalf("ClaimOrder: got offer %v, error %v; want offer.Order set and no error", offer, err)
	}

	err := s.submitUpdate(t.Context(), func(*tx) error {
		offer, err := s.ClaimOrder(t.Context(), boxes[1].Request(), order.Claim{MachineIdle: true})
		if offer.Order != nil {
			t.Error("the machine gets its order before the canary has succeeded")
		}
		return err
	})
	must(t, err)
}

func TestReplicasShareBatchSlots(t *testing.T) {
	dsn := pgtest.NewDatabase(t).DSN()
	replicas := []*Store{open(t, dsn, Options{Now: atBase}), open(t, dsn, Options{Now: atBase})}
	boxes := storetest.ManyBoxes(t, replicas[0], 40)
	storetest.SubmitTo(t, replicas[1], "up", wire.Pacing{Parallel: 3}, boxes)

	var claims sync.WaitGroup
	for i, b := range boxes {
		claims.Go(func() {
			if _, err := replicas[i%2].ClaimOrder(t.Context(), b.Request(), order.Claim{MachineIdle: true}); err != nil {
				t.Error(err)
			}
		})
	}

	claims.Wait()
	if n := replicas[0].CountUnfinishedOrders(); n.Claimed != 3 {
		t.Errorf("CountUnfinishedOrders: got %+v, want Claimed = 3", n)
	}
}
