//go:build integration

package replicas

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// mixed is a plane with a current replica and a released one.
type mixed struct {
	*world
	current, old string // the URLs of the two replicas
}

// submit submits a batch for new machines, and returns them.
func (w *mixed) submit(id string, machines int, pacing wire.Pacing, change func(*wire.OrderSubmission)) (all []*machine) {
	w.t.Helper()
	sub := wire.BatchSubmission{BatchID: id, Pacing: pacing, Size: machines}
	for i := range machines {
		m := w.admit(fmt.Sprint(id, "-", i))
		o := wire.OrderSubmission{MachineID: m.id, ID: id, ContentDigest: secret.FromString(id).Digest().Hex(),
			ExpiresAt: wire.Time{Time: time.Now().Add(time.Hour)}, SealedOrder: []byte("age-encryption.org/v1\n" + id)}
		if change != nil {
			change(&o)
		}
		all, sub.Orders = append(all, m), append(sub.Orders, o)
	}

	w.expect(200, w.current, w.owner.asks("POST "+wire.PathBatches, sub))
	return all
}

// offers checks which order a replica hands out to a machine. "" means none.
func (w *mixed) offers(url string, m *machine, want string) {
	w.t.Helper()
	if offer := get[wire.OrderOffer](w.world, url, m.asks("POST "+wire.PathOrderClaim, wire.OrderClaim{MachineIdle: true})); offer.OrderID != want {
		w.t.Errorf("the machine gets the order %q, want %q", offer.OrderID, want)
	}
}

// tellsOld sends a report to the released replica.
func (w *mixed) tellsOld(m *machine, id string, report wire.OrderReport) {
	w.t.Helper()
	w.expect(200, w.old, m.asks("POST "+wire.PathOrders+"/"+id+"/state", report))
}

func (w *mixed) batchIs(id, state, counts string) {
	w.t.Helper()
	b := get[wire.Batch](w.world, w.current, w.owner.asks("GET "+wire.PathBatches+"/dana/"+id, nil))
	if got := fmt.Sprint(b.Counts.States); b.State != state || got != "map["+counts+"]" {
		w.t.Errorf("the batch %s is %s with %s, want %s with %s", id, b.State, got, state, counts)
	}
}

func TestReleasedReplicaHandsOutNoOrderWithNewRules(t *testing.T) {
	slow(t)
	planed := released.Second.Need(t).Planed()
	w := &mixed{world: newWorldOf(t, planed, pgtest.NewDatabase(t), longIntervalFlag)}
	w.a.replace(bin + "/planed")
	w.current, w.old = w.a.url, w.b.url

	w.newRules()
	w.resultsCount()
	w.returnedOrderStaysHidden()
	w.cancelAndTransferCount()

	if left := w.sql(`SELECT count(*) FROM record WHERE kind = 'guarded_order'`); strings.TrimSpace(left) != "0" {
		t.Errorf("%s encrypted texts remain after all orders have ended", left)
	}
	w.must(planed, "check", "--data", w.b.dir)
	w.must("planed", "check", "--data", w.a.dir)
}

func (w *mixed) newRules() {
	for id, change := range map[string]func(*wire.OrderSubmission){
		"turn":   func(o *wire.OrderSubmission) { o.InTurn = true },
		"repair": func(o *wire.OrderSubmission) { o.Repair = true },
		"window": func(o *wire.OrderSubmission) { o.NotBefore.Time = time.Now().Add(-time.Minute) },
	} {
		m := w.submit(id, 1, wire.Pacing{}, change)[0]
		if !get[wire.CheckAnswer](w.world, w.old, m.checkIn()).OrdersWaiting {
			w.t.Errorf("the released replica does not announce the order %s", id)
		}
		w.offers(w.old, m, "")
		w.offers(w.current, m, id)
		w.offers(w.old, m, "") // as after a lost answer
		w.tellsOld(m, id, wire.OrderReport{State: wire.OrderDone, ExitCode: new(0)})
		w.batchIs(id, wire.BatchDone, "done:1")
	}

	w.offers(w.old, w.submit("plain", 1, wire.Pacing{}, nil)[0], "plain")
}

// resultsCount lets only the released replica hear the results.
func (w *mixed) resultsCount() {
	m := w.submit("up", 4, wire.Pacing{Canary: 1, Parallel: 1, MaxFailed: 1}, nil)
	w.offers(w.old, m[0], "")
	w.offers(w.current, m[0], "up")
	w.tellsOld(m[0], "up", wire.OrderReport{State: wire.OrderRunning})
	w.offers(w.current, m[1], "")
	w.tellsOld(m[0], "up", wire.OrderReport{State: wire.OrderDone, ExitCode: new(0)})
	w.offers(w.old, m[1], "")
	w.offers(w.current, m[1], "up")
	w.tellsOld(m[1], "up", wire.OrderReport{State: wire.OrderDone, ExitCode: new(1)})
	w.offers(w.old, m[2], "")
	w.offers(w.current, m[2], "")

	seen := get[wire.Orders](w.world, w.old, w.owner.asks("GET "+wire.PathOrders+"?id=up&state=cancelled", nil)).Orders
	if len(seen) != 2 || slices.ContainsFunc(seen, func(o wire.OrderRecord) bool { return o.Code != wire.OrderBatchFailed }) {
		w.t.Errorf("the released replica shows these cancelled orders: %+v", seen)
	}
	w.batchIs("up", wire.BatchFailed, "cancelled:2 done:2")
}

// returnedOrderStaysHidden gives orders back to the released replica, which overwrites the time that hides them.
func (w *mixed) returnedOrderStaysHidden() {
	m := w.submit("back", 2, wire.Pacing{Parallel: 1}, nil)
	for _, one := range m {
		w.offers(w.current, one, "back")
		w.tellsOld(one, "back", wire.OrderReport{State: wire.OrderWaiting, ClaimNumber: 1, Code: "disk_floor"})
	}

	// The second machine's claim has restored the guard of the first order. Nothing has restored that of the second.
	w.await("the released replica to give up the order whose guard it has removed", func() bool {
		w.offers(w.old, m[1], "")
		return get[wire.OrderRecord](w.world, w.old, w.owner.asks("GET "+wire.PathOrders+"/"+m[1].id+"/back", nil)).State == wire.OrderCancelled
	})

	w.offers(w.old, m[0], "")
	w.offers(w.current, m[0], "back")
	w.tellsOld(m[0], "back", wire.OrderReport{State: wire.OrderDone, ExitCode: new(0)})
	w.batchIs("back", wire.BatchDone, "cancelled:1 done:1")
}

func (w *mixed) cancelAndTransferCount() {
	m := w.submit("gone", 3, wire.Pacing{Canary: 1}, nil)
	w.newPerson("mo", "")
	w.expect(200, w.old, w.owner.asks("POST "+wire.PathOrders+"/"+m[0].id+"/gone/cancel", nil))
	w.expect(200, w.old, w.owner.asks("POST "+wire.PathMachines+"/"+m[1].id+"/transfer", wire.TransferRequest{ToOwner: "mo"}))
	w.expect(200, w.old, w.owner.asks("POST "+wire.PathMachines+"/"+m[2].id+"/transfer", wire.TransferRequest{ToOwner: "mo", KeepWaitingOrders: true}))
	w.batchIs("gone", wire.BatchActive, "cancelled:2 waiting:1")
	w.offers(w.old, m[2], "")
	w.offers(w.current, m[2], "gone")
	w.tellsOld(m[2], "gone", wire.OrderReport{State: wire.OrderDone, ExitCode: new(0)})
	w.batchIs("gone", wire.BatchDone, "cancelled:2 done:1")
}

// TestBatchesContinueAcrossVersions lets a released replica and a current one take turns in the same batches.
func TestBatchesContinueAcrossVersions(t *testing.T) { // R42
	slow(t)
	released.Each(t, released.Since(released.Third), func(t *testing.T, release released.Release) {
		planed := release.Need(t).Planed()
		w := &mixed{world: newWorldOf(t, planed, pgtest.NewDatabase(t), longIntervalFlag)}
		w.current = w.b.url
		before := w.startBatch("before")
		w.a.replace(bin + "/planed")
		w.current, w.old = w.a.url, w.b.url
		w.finishBatch("before", before)

		after := w.startBatch("after")
		w.current, w.old = w.old, w.current
		w.finishBatch("after", after)
		w.must(planed, "check", "--data", w.b.dir)
		w.must("planed", "check", "--data", w.a.dir)
	})
}

// startBatch submits a batch for three machines at w.current, and hands out its first order there.
func (w *mixed) startBatch(id string) []*machine {
	m := w.submit(id, 3, wire.Pacing{Parallel: 1, MaxFailed: 1}, nil)
	w.offers(w.current, m[0], id)
	return m
}

// finishBatch continues the batch of startBatch at w.current, while w.old hears the results.
func (w *mixed) finishBatch(id string, m []*machine) {
	w.offers(w.current, m[1], "")
	w.tellsOld(m[0], id, wire.OrderReport{State: wire.OrderDone, ExitCode: new(0)})
	w.offers(w.current, m[1], id)
	w.offers(w.old, m[2], "")
	w.tellsOld(m[1], id, wire.OrderReport{State: wire.OrderDone, ExitCode: new(1)})
	w.offers(w.current, m[2], "")
	w.batchIs(id, wire.BatchFailed, "cancelled:1 done:2")
}

// publish submits a version of the release "till" for one machine.
func (w *mixed) publish(m *machine, number int64) {
	w.t.Helper()
	id := fmt.Sprint("v", number)
	about := &wire.BatchAbout{Kind: wire.KindRelease, All: true, Release: &wire.ReleaseMark{Name: "till", Version: id, Number: number}}
	o := wire.OrderSubmission{MachineID: m.id, ID: id, ContentDigest: secret.FromString(id).Digest().Hex(), InTurn: true,
		ExpiresAt: wire.Time{Time: time.Now().Add(time.Hour)}, SealedOrder: []byte("age-encryption.org/v1\n" + id)}
	w.expect(200, w.current, w.owner.asks("POST "+wire.PathBatches, wire.BatchSubmission{BatchID: id, About: about, Orders: []wire.OrderSubmission{o}}))
}

func TestReleasesWaitForLastReplica(t *testing.T) { // R51
	slow(t)
	planed := released.Third.Need(t).Planed()
	w := &mixed{world: newWorldOf(t, planed, pgtest.NewDatabase(t), longIntervalFlag)}
	w.current, w.old = w.a.url, w.b.url
	m := w.admit("kiosk")
	offered := func() bool {
		features := get[wire.Version](w.world, w.current, w.owner.asks("GET "+wire.PathVersion, nil)).Features
		support := get[wire.OrderSupport](w.world, w.current, w.owner.asks("POST "+wire.PathOrderSupport, wire.OrderSupportRequest{MachineIDs: []string{m.id}}))
		return slices.Contains(features, wire.FeatureReleases) || support.WithoutReleases != nil
	}
	w.a.replace(bin + "/planed")
	w.a.shows("b: serving, version " + released.Third.Version)
	if offered() {
		t.Error("fleet would send what a released replica refuses")
	}
	w.b.replace(bin + "/planed")
	w.c.replace(bin + "/planed")
	w.await("the plane to offer releases", offered)
	w.publish(m, 1)
	w.publish(m, 2)
	w.offers(w.c.url, m, "v2")

	t.Log("a replica that is rolled back takes the result")
	w.b.replace(planed)
	has := []wire.MachineRelease{{ReleaseMark: wire.ReleaseMark{Name: "till", Version: "v2", Number: 2}}}
	w.tellsOld(m, "v2", wire.OrderReport{State: wire.OrderDone, ExitCode: new(0), Releases: has})
	w.batchIs("v2", wire.BatchDone, "done:1")
	w.offers(w.current, m, "")
	get[wire.ReleaseReport](w.world, w.current, w.owner.asks("GET "+wire.PathReleases, nil))
	w.must(planed, "check", "--data", w.b.dir)
	w.must("planed", "check", "--data", w.a.dir)
}
