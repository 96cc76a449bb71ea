package api

import (
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

func (w *world) batchFor(id string, machines ...string) wire.BatchSubmission {
	s := wire.BatchSubmission{BatchID: id, Size: len(machines)}
	for _, m := range machines {
		s.Orders = append(s.Orders, *submission(m, id, w.clock.Now().Add(time.Hour)))
	}
	return s
}

// answer is like world.as for a request that must succeed.
func answer[T any](w *world, who, method, path string, body any) (out T) {
	w.t.Helper()
	if code := w.as(who, method, path, body, &out); code != http.StatusOK {
		w.t.Fatalf("%s %s: status %d", method, path, code)
	}
	return out
}

// checkInAsNewAgent sends a check-in from an agent that knows batches, with these blockers in JSON.
func (w *world) checkInAsNewAgent(blockers string) {
	w.t.Helper()
	body := `{"name":"web","lifecycle":{"state":"running"},"answers":["batches"],"readiness":{"blockers":[` + blockers + `]}}`
	if rec := w.checkIn(w.id, w.key, "instance=a; seq="+strconv.FormatInt(w.clock.Now().Unix(), 10), body); rec.Code != http.StatusOK {
		w.t.Fatalf("checkIn: got status %v, body %v; want status 200", rec.Code, rec.Body)
	}
}

func TestBatchIsSubmittedReadStoppedAndCancelled(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	w.checkInAsNewAgent("")
	unknown := wire.NewMachineID()
	support := answer[wire.OrderSupport](w, "token:order", "POST", wire.PathOrderSupport, wire.OrderSupportRequest{MachineIDs: []string{w.id, w.mine, unknown}})
	if !slices.Equal(support.OlderAgentMachines, []string{w.mine, unknown}) {
		t.Errorf("the older agents are %q", support.OlderAgentMachines)
	}

	sub := w.batchFor("up", w.id, unknown, w.mine)
	sub.Pacing.Canary = 1
	results := answer[wire.BatchSubmitted](w, "token:order", "POST", wire.PathBatches, sub).Results
	if !slices.Equal(results[0].Order.WaitsFor, []string{wire.OrderWaitsCheckIn}) ||
		results[1].Error.Code != wire.CodeNotFound || results[2].Order.Machine != w.mine {
		t.Errorf("%+v, %+v, %+v", results[0].Order, results[1].Error, results[2].Order)
	}

	if offer := answer[wire.OrderOffer](w, "machine", "POST", wire.PathOrderClaim, wire.OrderClaim{}); offer.OrderID != "up" ||
		!offer.SupportsBatches || offer.NextClaimS != wire.MinNextClaimS {
		t.Errorf(`got offer %+v, want offer.ID = "up", offer.Batches = true and offer.NextClaimS = wire.MinNextClaimS`, offer)
	}

	waiting := answer[wire.Orders](w, "member", "GET", wire.PathOrders+"?batch=up", nil).Orders
	if len(waiting) != 1 || waiting[0].Batch != "up" || !slices.Equal(waiting[0].WaitsFor, []string{wire.Never, wire.OrderWaitsCanary}) {
		t.Errorf("the member sees %+v", waiting)
	}

	if all := answer[wire.Batches](w, "token:read", "GET", wire.PathBatches+"?id=up", nil).Batches; len(all) != 1 ||
		all[0].Size != 3 || all[0].Counts.All != 2 {
		t.Errorf("got all %+v, want 1 entry, all[0].Size = 3 and all[0].Counts.All = 2", all)
	}

	lookup := wire.BatchLookup{Batches: []wire.BatchName{{Submitter: "owner", ID: "none"}, {ID: "../"}, {Submitter: "owner", ID: "up"}}}
	if own := answer[wire.Batches](w, "member", "POST", wire.PathBatchLookup, lookup).Batches; len(own) != 1 || own[0].Counts.All != 1 {
		t.Errorf("the member looks up %+v", own)
	}

	if did := answer[wire.BatchCancelAnswer](w, "owner", "POST", wire.PathBatches+"/owner/up/cancel",
		nil); did != (wire.BatchCancelAnswer{Cancelled: 1, Running: 1}) {
		t.Errorf("canceling the batch: got %+v, want 1 canceled and 1 running", did)
	}

	stops := wire.StopSubmissions{
		Stops: []wire.SealedStop{{MachineID: w.id, OrderID: "none", Sealed: sealedPrefix}, {MachineID: w.id, OrderID: "up", Sealed: sealedPrefix}},
	}
	results = answer[wire.StopsSubmitted](w, "owner", "POST", wire.PathOrderStops, stops).Results
	if results[0].Error.Code != wire.CodeNotFound || results[1].Order.StopStatus != wire.StopSent {
		t.Errorf("got %+v, %+v; want results[0].Error.Code = wire.CodeNotFound and results[1].Order.StopStatus = wire.StopSent", results[0].Error, results[1].Order)
	}

	if offer := answer[wire.OrderOffer](w, "machine", "POST", wire.PathOrderClaim, wire.OrderClaim{HaveClaimedOrders: []string{"up"}}); len(offer.Stops) != 1 {
		t.Errorf("offer = %+v, want 1 entry in offer.Stops", offer)
	}

	answer[wire.OrderLease](w, "machine", "POST", "/v1/orders/up/state",
		wire.OrderReport{State: wire.OrderDone, Code: wire.OrderStopped, ExitCode: new(wire.ExitCutOff)})
	if b := answer[wire.Batch](w, "owner", "GET", wire.PathBatches+"/owner/up", nil); b.State != wire.BatchCancelled || b.Counts.ByExitCode[wire.ExitCutOff] != 1 {
		t.Errorf("batch: got %+v, want it canceled with one order cut off", b)
	}

	if failed := answer[wire.Orders](w, "owner", "GET", wire.PathOrders+"?failed=true&ended_since=2026-01-01T00:00:00Z", nil).Orders; len(failed) != 1 {
		t.Errorf("failed = %+v, want 1 entry", failed)
	}
}

func TestBadBatchIsRefusedWhole(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	for words, change := range map[string]func(*wire.BatchSubmission){
		"not a batch ID":     func(s *wire.BatchSubmission) { s.BatchID = "a/b" },
		"between 0 and":      func(s *wire.BatchSubmission) { s.Pacing.Parallel = -1 },
		"1 to 250 elements":  func(s *wire.BatchSubmission) { s.Orders = slices.Repeat(s.Orders, wire.MaxOrdersPerRequest) },
		"encrypted with age": func(s *wire.BatchSubmission) { s.Orders[1].SealedOrder = []byte("rm -rf /") },
		"cannot wait":        func(s *wire.BatchSubmission) { s.Orders[1].Repair, s.Orders[1].Alone = true, true },
		"not_before":         func(s *wire.BatchSubmission) { s.Orders[1].NotBefore = s.Orders[1].ExpiresAt },
		"does not follow":    func(s *wire.BatchSubmission) { s.RetryRound = 1 },
	} {
		sub := w.batchFor("up", w.id, w.mine)
		change(&sub)
		body, err := json.Marshal(sub)
		must(t, err)
		if rec := w.do("POST", wire.PathBatches, w.creds["owner"], string(body)); rec.Code/100 != 4 || !strings.Contains(rec.Body.String(), words) {
			t.Errorf("want a refusal with %q, got %d %s", words, rec.Code, rec.Body)
		}
	}

	alone := submission(w.id, "a", w.clock.Now().Add(time.Hour))
	alone.InTurn = true
	if code := w.as("owner", "POST", wire.PathOrders, alone, nil); code != http.StatusBadRequest {
		t.Errorf("an order with new rules outside a batch: %d", code)
	}

	if n := w.store.CountUnfinishedOrders(); n.Waiting != 0 {
		t.Errorf("CountUnfinishedOrders: got %+v, want Waiting = 0", n)
	}
}

func TestEachOrderOfBatchCostsQuota(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	sub := w.batchFor("up", slices.Repeat([]string{wire.NewMachineID()}, wire.MaxOrdersPerRequest)...)
	for range minQuota / wire.MaxOrdersPerRequest {
		answer[wire.BatchSubmitted](w, "member", "POST", wire.PathBatches, sub)
	}
	if code := w.as("member", "POST", wire.PathBatches, sub, nil); code != http.StatusTooManyRequests {
		t.Errorf("POST PathBatches: got status %v, want status 429", code)
	}
}

func TestOverviewNamesMachinesWithStuckOrders(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	const full = `{"code":"disk_floor","severity":"block"}`
	stuck := func(who, blockers string, want int) {
		t.Helper()
		w.clock.Advance(time.Second)
		w.checkInAsNewAgent(blockers)
		doc := answer[wire.Overview](w, who, "GET", wire.PathOverview, nil)
		if doc.StuckOrderMachines != want || len(doc.Stuck) != want || want > 0 && doc.Stuck[0].ID != w.id {
			t.Errorf("%d machines are stuck, want %d: %+v", doc.StuckOrderMachines, want, doc.Stuck)
		}
	}

	answer[wire.BatchSubmitted](w, "owner", "POST", wire.PathBatches, w.batchFor("first", w.id, w.mine))
	stuck("owner", full, 0)
	w.clock.Advance(wire.OrderStuckAfter)
	stuck("owner", full, 1)
	stuck("member", full, 0)
	stuck("owner", "", 0)
	answer[wire.OrderOffer](w, "machine", "POST", wire.PathOrderClaim, wire.OrderClaim{HoldReason: wire.OrderNotProbed})
	stuck("owner", "", 1)
	answer[wire.OrderOffer](w, "machine", "POST", wire.PathOrderClaim, wire.OrderClaim{})
	stuck("owner", "", 0)
	answer[wire.OrderLease](w, "machine", "POST", "/v1/orders/first/state", wire.OrderReport{State: wire.OrderRunning, Code: wire.OrderSurvivors})
	stuck("owner", "", 1)
}

func TestRemovingTokenCountsItsOrders(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	answer[wire.BatchSubmitted](w, "token:order", "POST", wire.PathBatches, w.batchFor("up", w.id, w.mine))
	if did := answer[wire.TokenDeleted](w, "owner", "DELETE", wire.PathTokens+"/order", nil); did.CancelledOrders != 2 {
		t.Errorf("did = %+v, want did.CancelledOrders = 2", did)
	}
}

// FuzzOrderBodies sends each input to every route that takes a document about orders.
func FuzzOrderBodies(f *testing.F) {
	w := newWorld(f, machine.Policy{ConfiguredInterval: 30 * time.Second})
	paced := w.batchFor("up", w.id, w.mine)
	paced.Pacing = wire.Pacing{Canary: 1, MaxFailed: 2}
	paced.Orders[0].InTurn = true

	for _, seed := range []any{paced, wire.OrderClaim{}, wire.OrderSupportRequest{MachineIDs: []string{w.id}},
		wire.StopSubmissions{Stops: []wire.SealedStop{{MachineID: w.id, OrderID: "up", Sealed: sealedPrefix}}},
		wire.OrderClaim{HaveClaimedOrders: []string{"up"}, HoldReason: "\x1b", StopReceipts: []wire.StopReceipt{{OrderID: "up", RefusedReason: wire.StopSent}}},
		wire.OrderReport{State: wire.OrderDone, Code: "\x00", ExitCode: new(0)}} {
		body, err := json.Marshal(seed)
		must(f, err)
		f.Add(strings.ReplaceAll(strings.ReplaceAll(string(body), w.id, "ONE"), w.mine, "TWO"))
	}

	f.Fuzz(func(t *testing.T, body string) {
		w.t = t
		body = strings.NewReplacer("ONE", w.id, "TWO", w.mine).Replace(body)
		for _, to := range [][2]string{{wire.PathBatches, "owner"}, {wire.PathOrderStops, "owner"}, {wire.PathOrderSupport, "owner"},
			{wire.PathOrderClaim, "machine"}, {"/v1/orders/up/state", "machine"}} {
			if rec := w.do("POST", to[0], w.creds[to[1]], body); rec.Code >= 500 {
				t.Errorf("%s: POST request: got status %d, body %s; want status below 500", to[0], rec.Code, rec.Body)
			}
		}
		if problems, err := w.store.Verify(t.Context()); err != nil || len(problems) > 0 {
			t.Errorf("Verify: got problems %v, error %v; want no problems and no error", problems, err)
		}
	})
}

func FuzzOrderFilter(f *testing.F) {
	f.Add("batch=up&failed=true&ended_since=2026-01-02T03:04:05Z&after=7")
	f.Add("id=a/b&failed=2&since=&batch=&batch=")
	w := newWorld(f, machine.Policy{ConfiguredInterval: 30 * time.Second})
	answer[wire.BatchSubmitted](w, "owner", "POST", wire.PathBatches, w.batchFor("up", w.id, w.mine))

	f.Fuzz(func(t *testing.T, query string) {
		w.t = t
		values, _ := url.ParseQuery(query)
		for _, path := range []string{wire.PathOrders, wire.PathBatches} {
			if rec := w.do("GET", path+"?"+values.Encode(), w.creds["member"], ""); rec.Code >= 500 {
				t.Errorf("%s: GET request: got status %d, body %s; want status below 500", path, rec.Code, rec.Body)
			}
		}
	})
}
