//go:build integration

package replicas

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// mixed is a plane with a current replica and a released one.
type mixed struct {
	*world
	current, old string // the URLs of the two replicas
}

// submit submits a batch for new machines, and returns them.
func (w *mixed) submit(id string, machines int, pacing wire.Pacing) (all []*machine) {
	w.t.Helper()
	sub := wire.BatchSubmission{BatchID: id, Pacing: pacing, Size: machines}
	for i := range machines {
		m := w.admit(fmt.Sprint(id, "-", i))
		o := wire.OrderSubmission{MachineID: m.id, ID: id, ContentDigest: secret.FromString(id).Digest().Hex(),
			ExpiresAt: wire.Time{Time: time.Now().Add(time.Hour)}, SealedOrder: []byte("age-encryption.org/v1\n" + id)}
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

func (w *mixed) cancelAndTransferCount() {
	m := w.submit("gone", 3, wire.Pacing{Canary: 1})
	w.newPerson("mo", "")
	w.expect(200, w.old, w.owner.asks("POST "+wire.PathOrders+"/"+m[0].id+"/gone/cancel", nil))
	w.expect(200, w.old, w.owner.asks("POST "+wire.PathMachines+"/"+m[1].id+"/transfer", wire.TransferRequest{ToOwner: "mo"}))
	w.expect(200, w.old, w.owner.asks("POST "+wire.PathMachines+"/"+m[2].id+"/transfer", wire.TransferRequest{ToOwner: "mo", KeepWaitingOrders: true}))
	w.batchIs("gone", wire.BatchActive, "cancelled:2 waiting:1")
	w.offers(w.current, m[2], "gone")
	w.tellsOld(m[2], "gone", wire.OrderReport{State: wire.OrderDone, ExitCode: new(0)})
	w.batchIs("gone", wire.BatchDone, "cancelled:2 done:1")
}

// TestBatchesContinueAcrossVersions lets a released replica and a current one take turns in the same batches.
func TestBatchesContinueAcrossVersions(t *testing.T) { // R42, R48
	slow(t)
	planed := released.Latest.Need(t).Planed()
	w := &mixed{world: newWorldOf(t, planed, pgtest.NewDatabase(t), longIntervalFlag)}
	w.current = w.b.url
	before := w.startBatch("before")
	w.a.replace(bin + "/planed")
	w.current, w.old = w.a.url, w.b.url
	w.finishBatch("before", before)

	after := w.startBatch("after")
	w.current, w.old = w.old, w.current
	w.finishBatch("after", after)

	w.current, w.old = w.old, w.current
	w.cancelAndTransferCount()
	w.a.passesSignatureOn(w.admit("signing"))
	if left := w.sql(`SELECT count(*) FROM record WHERE kind = 'guarded_order'`); strings.TrimSpace(left) != "0" {
		t.Errorf("%s encrypted texts remain after all orders have ended", left)
	}
	w.must(planed, "check", "--data", w.b.dir)
	w.must("planed", "check", "--data", w.a.dir)
}

// startBatch submits a batch for three machines at w.current, and hands out its first order there.
func (w *mixed) startBatch(id string) []*machine {
	m := w.submit(id, 3, wire.Pacing{Parallel: 1, MaxFailed: 1})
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

func TestReleasesContinueAcrossVersions(t *testing.T) { // R51
	slow(t)
	tier.BeforeRelease(t)
	planed := released.Latest.Need(t).Planed()
	w := &mixed{world: newWorldOf(t, planed, pgtest.NewDatabase(t), longIntervalFlag)}
	w.current, w.old = w.a.url, w.b.url
	m := w.admit("kiosk")
	w.a.replace(bin + "/planed")
	w.publish(m, 1)
	w.publish(m, 2)
	w.offers(w.c.url, m, "v2")

	has := []wire.MachineRelease{{Name: "till", Version: "v2", Number: 2}}
	w.tellsOld(m, "v2", wire.OrderReport{State: wire.OrderDone, ExitCode: new(0), Releases: has})
	w.batchIs("v2", wire.BatchDone, "done:1")
	w.offers(w.current, m, "")
	get[wire.ReleaseReport](w.world, w.current, w.owner.asks("GET "+wire.PathReleases, nil))
	w.must(planed, "check", "--data", w.b.dir)
	w.must("planed", "check", "--data", w.a.dir)
}
