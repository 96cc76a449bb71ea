package batch

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/lookup"
)

func TestCommandRingsLimitedNumberOfPresentMachines(t *testing.T) { // R64
	var mu sync.Mutex
	rings := map[string]int{}
	server := httptest.NewTLSServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mu.Lock()
		defer mu.Unlock()
		for name := range strings.FieldsSeq(string(body)) {
			rings[name]++
		}
	}))
	defer server.Close()

	b := newBench(t, depot.MaxRings+2)
	pin := depot.PinOf(server.Certificate())
	client := depot.NewClient(server.URL, pin, depot.Route{})
	defer client.Close()
	b.Bells = b.NewBells(client, pin)

	var pending []*PendingOrder
	for _, m := range b.machines {
		pending = append(pending, &PendingOrder{Machine: m, PlaneRecord: wire.OrderRecord{State: wire.OrderWaiting}})
	}
	pending[0].PlaneRecord.WaitsFor = []string{wire.Absent}
	(&Plan{client: b.Client}).ring(t.Context(), pending)
	b.Bells.Ring(t.Context(), lookup.IDs(b.machines))
	b.Bells.ringing.Wait() // Close gives up too soon for a busy host

	for i, m := range b.machines {
		want := 2
		if i == 0 || i > depot.MaxRings {
			want = 0
		}
		if got := rings[depot.BellName(strings.Repeat("a1", 32), m.ID, pin)]; got != want {
			t.Errorf("machine %d was rung %d times, want %d", i, got, want)
		}
	}
}
