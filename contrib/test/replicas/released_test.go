//go:build integration

package replicas

import (
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// TestRollingUpgradeFromRelease replaces the replicas of a released plane one by one, while machines check in, orders
// run and people log in. Both versions serve side by side on the database that the release has created.
func TestRollingUpgradeFromRelease(t *testing.T) { // R23, R38
	slow(t)
	released.Each(t, released.Since(released.Second), testRollingUpgradeFromRelease)
}

func testRollingUpgradeFromRelease(t *testing.T, release released.Release) {
	if release != released.Second && release != released.Latest { // Second has the first schema
		tier.BeforeRelease(t)
	}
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

func TestSignaturesOfResultsWaitForLastReplica(t *testing.T) { // R48
	slow(t)
	release := released.Third.Need(t)
	w := newWorldOf(t, release.Planed(), pgtest.NewDatabase(t), longIntervalFlag)
	m := w.admit("direct")
	w.a.replace(bin + "/planed")
	w.a.shows("b: serving, version " + released.Third.Version)
	w.expect(200, w.a.url, m.checkIn())
	if w.a.showsProofs(m, "mixed") {
		t.Error("a computer would refuse the results that the released replicas take")
	}

	w.b.replace(bin + "/planed")
	w.c.replace(bin + "/planed")
	w.a.shows("b: serving, version dev", "c: serving, version dev")
	if !w.a.showsProofs(m, "updated") {
		t.Error("the updated plane drops the signatures of results")
	}
}

// showsProofs runs an order, and reports whether the replica passes its signature on. The features must say the same.
func (r *replica) showsProofs(m *machine, id string) bool {
	w := r.w
	w.expect(200, r.url, w.owner.asks("POST "+wire.PathOrders, wire.OrderSubmission{MachineID: m.id, ID: id, ContentDigest: secret.FromString(id).Digest().Hex(),
		ExpiresAt: wire.Time{Time: time.Now().Add(time.Hour)}, SealedOrder: []byte("age-encryption.org/v1\n" + id)}))
	w.expect(200, r.url, m.asks("POST "+wire.PathOrderClaim, wire.OrderClaim{}))
	report := wire.OrderReport{State: wire.OrderDone, ExitCode: new(0), ResultProof: wire.ResultProof{OrderDigestPrefix: "d", Signature: "signature-of-" + id}}
	w.expect(200, r.url, m.asks("POST "+wire.PathOrders+"/"+id+"/state", report))

	orders := w.expect(200, r.url, w.owner.asks("GET "+wire.PathOrders+"?machine="+m.id, nil))
	passed := strings.Contains(string(orders.body), report.ResultProof.Signature)
	if features := get[wire.Version](w, r.url, w.owner.asks("GET "+wire.PathVersion, nil)).Features; slices.Contains(features, wire.FeatureProofs) != passed {
		w.t.Errorf("the replica passes signatures on: %v, and has the features %q", passed, features)
	}

	return passed
}
