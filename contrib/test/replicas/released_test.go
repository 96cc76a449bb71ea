package replicas

import (
	"testing"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/released"
)

// TestRollingUpgradeFromRelease replaces the replicas of a released plane one by one, while machines check, orders
// run and people log in. Both versions serve side by side on the database that the release has created.
func TestRollingUpgradeFromRelease(t *testing.T) { // R23, R38
	slow(t)
	released.Each(t, released.Since(released.Second), testRollingUpgradeFromRelease)
}

func testRollingUpgradeFromRelease(t *testing.T, release released.Release) {
	old, now := release.Need(t).Planed(), bin+"/planed"
	w := newWorldOf(t, old, pgtest.NewDatabase(t), patient)
	tr := w.startTraffic()

	w.a.replace(now)
	tr.flows()
	w.b.shows("a: serving, version dev", "c: serving, version "+release.Version)
	w.a.shows("b: serving, version " + release.Version)

	// The balancer chooses the replicas for the traffic, so this machine asks each version directly.
	m := w.admit("direct")
	for _, r := range w.all {
		w.expect(200, r.url, m.check())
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
