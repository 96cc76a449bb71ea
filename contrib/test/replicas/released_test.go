//go:build integration

package replicas

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// TestRollingUpgradeFromRelease replaces the replicas of a released plane one by one, while machines check in, orders
// run and people log in. Both versions serve side by side on the database that the release has created.
func TestRollingUpgradeFromRelease(t *testing.T) { // R23, R38
	slow(t)
	release := released.Latest
	old, now := release.Need(t).Planed(), bin+"/planed"
	w := newWorldOf(t, old, pgtest.NewDatabase(t), longIntervalFlag)
	tr := w.startTraffic()

	w.a.replace(now)
	tr.flows()
	w.b.shows("a: serving, version dev", "c: serving, version "+release.Version)
	w.a.shows("b: serving, version " + release.Version)

	// The balancer chooses the replicas for the traffic, so this machine asks each version directly.
	m := w.admit("direct")
	for _, r := range w.all {
		w.expect(200, r.url, m.checkIn())
	}

	w.b.replace(now)
	tr.flows()
	w.a.replace(old) // the release still starts after the new version has used the database
	tr.flows()
	w.must(old, "check", "--data", w.a.dir)
	w.c.replace(now)
	w.a.replace(now)
	tr.finish()
}

// TestDatabaseOfReleaseOpens upgrades all replicas at once, because only the latest release may serve beside this one.
func TestDatabaseOfReleaseOpens(t *testing.T) { // R23
	slow(t)
	released.Each(t, released.Between(released.Second, released.Sixteenth), func(t *testing.T, release released.Release) {
		w := newWorldOf(t, release.Need(t).Planed(), pgtest.NewDatabase(t), longIntervalFlag)
		m := w.admit("direct")
		w.order(m, "before", 0)
		for _, r := range w.all {
			r.end(syscall.SIGTERM)
		}

		for _, r := range w.all {
			r.replace(bin + "/planed")
			w.expect(200, r.url, m.checkIn())
		}
		if o := get[wire.OrderRecord](w, w.a.url, w.owner.asks("GET "+wire.PathOrders+"/"+m.id+"/before", nil)); !o.Succeeded() {
			t.Errorf("the release's order is %+v", o)
		}
		w.order(m, "after", 0)
		w.must("planed", "check", "--data", w.a.dir)
	})
}

// passesSignatureOn runs an order at the replica, which must show the result's signature.
func (r *replica) passesSignatureOn(m *machine) {
	w, id := r.w, "signed-at-"+r.name
	w.expect(200, r.url, w.owner.asks("POST "+wire.PathOrders, wire.OrderSubmission{MachineID: m.id, ID: id, ContentDigest: secret.FromString(id).Digest().Hex(),
		ExpiresAt: wire.Time{Time: time.Now().Add(time.Hour)}, SealedOrder: []byte("age-encryption.org/v1\n" + id)}))
	w.expect(200, r.url, m.asks("POST "+wire.PathOrderClaim, wire.OrderClaim{}))
	report := wire.OrderReport{State: wire.OrderDone, ExitCode: new(0), ResultProof: wire.ResultProof{OrderDigestPrefix: "d", Signature: "signature-of-" + id}}
	w.expect(200, r.url, m.asks("POST "+wire.PathOrders+"/"+id+"/state", report))

	orders := w.expect(200, r.url, w.owner.asks("GET "+wire.PathOrders+"?machine="+m.id, nil))
	if !strings.Contains(string(orders.body), report.ResultProof.Signature) {
		w.t.Errorf("the replica %s drops the signatures of results", r.name)
	}
}
