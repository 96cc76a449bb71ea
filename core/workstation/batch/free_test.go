package batch

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// respondWith makes the bench's plane return a document for every GET request.
func respondWith[T wire.Batch | wire.Orders](b *bench, document T) {
	b.get = func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(document) }
}

func TestCancelFreesUploadOnlyAfterAllOrdersEnd(t *testing.T) { // R39
	ended := &wire.Time{Time: time.Now()}
	for _, c := range []struct {
		name    string
		endedAt *wire.Time
		orders  int
		want    int
	}{
		{"all orders ended", ended, 2, 1},
		{"an order still runs", nil, 2, 0},
		{"the plane omits an order", ended, 1, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			var deletions atomic.Int32
			server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { deletions.Add(1) }))
			defer server.Close()

			b := newBench(t, 0)
			client := depot.NewClient(server.URL, depot.PinOf(server.Certificate()), depot.Route{})
			b.Depot = &localstate.Depot{Storage: depot.BuiltIn{Client: client}}
			batch := wire.Batch{ID: "b", Submitter: "dana", State: wire.BatchCancelled, EndedAt: c.endedAt}
			batch.Counts.All = c.orders
			respondWith(b, batch)

			upload := &Upload{BatchID: "b", Submitter: "dana", AcceptedMachinesCount: 2, DepotName: b.Depot.LocationID(),
				URLsValidUntil: time.Now().Add(time.Hour), Slot: "slot", Files: new(wire.OrderFiles)}
			if err := b.Store.saveUploadRecord(upload); err != nil {
				t.Fatal(err)
			}

			got, err := b.FreeCancelledUploads(t.Context(), &FoundOrders{Batch: &batch})
			if err != nil || got != c.want || int(deletions.Load()) != c.want {
				t.Errorf("freed %d uploads with %d requests (%v), want %d", got, deletions.Load(), err, c.want)
			}
		})
	}
}

func TestFinishedAttempts(t *testing.T) { // R39
	for _, c := range []struct {
		name, state string
		round, want int
		wantCode    string
	}{
		{"finished", wire.OrderDone, 0, 2, ""},
		{"one was retried", wire.OrderDone, 1, 3, ""},
		{"one was cancelled", wire.OrderCancelled, 0, 2, ""},
		{"one is waiting", wire.OrderWaiting, 0, 0, "not_yet"},
		{"one is running", wire.OrderRunning, 0, 0, "not_yet"},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := newBench(t, 1)
			machine := b.machines[0].ID
			respondWith(b, wire.Orders{Schema: wire.SchemaOrders, Orders: []wire.OrderRecord{
				{Machine: machine, State: wire.OrderExpired, ID: "b.r1", Batch: "b"},
				{Machine: machine, State: wire.OrderExpired, ID: "b", Batch: "b", WasRetried: true},
				{Machine: machine, State: wire.OrderExpired, ID: "other", Batch: "other", WasRetried: true},
			}})
			found := &FoundOrders{Batch: &wire.Batch{ID: "b", Round: c.round}, Orders: []wire.OrderRecord{{State: wire.OrderDone}, {State: c.state}}}

			got, err := b.AllAttemptsIfFinished(t.Context(), found)
			if len(got) != c.want || fault.CodeOf(err) != c.wantCode {
				t.Errorf("got %d orders (%v), want %d and code %q", len(got), err, c.want, c.wantCode)
			}
		})
	}
}
