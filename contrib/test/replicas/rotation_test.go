//go:build integration

package replicas

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/rotation"
)

const (
	gatePath = wire.PathRotations + "/" + wire.MaterialGate
	hasty    = "--check-interval=200ms"
)

// gateReaches waits until the gate rotation reaches the given step or outcome.
func (w *world) gateReaches(word string) (r wire.MaterialRotation) {
	w.t.Helper()
	w.await("the rotation to reach "+word, func() bool {
		r = get[wire.MaterialRotation](w, w.a.url, w.owner.asks("GET "+gatePath, nil))
		return r.Step == word || r.State == word
	})
	return r
}

func (w *world) steerGate(action string) {
	w.expect(200, w.a.url, w.owner.asks("POST "+gatePath, wire.RotationRequest{Action: action}))
}

func (m *machine) fetchGate(from *replica, version int) {
	m.gate = get[wire.Material](from.w, from.url, m.asks(fmt.Sprint("GET ", wire.PathMaterial, "/gate/", version), nil)).Value
}

func TestWideningWaitsForEachLiveReplica(t *testing.T) { // R26
	slow(t)
	w := newWorld(t, pgtest.NewDatabase(t), hasty)
	m := w.admit("box")
	var before wire.MaterialRotation
	w.await("three reports", func() bool {
		before = w.gateReaches(wire.RotationIdle)
		return len(before.Replicas) == 3
	})

	w.c.process.Signal(syscall.SIGSTOP)
	w.steerGate(wire.RotationStart)
	w.b.shows("waits for the replica c to accept both versions (gate rotation)")

	rolls := w.gateReaches(wire.StepRoll).StepStartedAt
	for _, r := range before.Replicas {
		if r.ID == "c" && rolls.Sub(r.ReportedAt.Time) < rotation.ReplicaTTL {
			t.Errorf("c reported at %v, but the rotation went on at %v", r.ReportedAt, rolls)
		}
	}

	old := *m
	m.fetchGate(w.b, 2)
	w.expect(200, w.b.url, m.checkIn())
	w.gateReaches(wire.RotationDone)
	w.a.shows("c: silent")

	w.c.network.Hang() // c resumes without its database, so it cannot learn what it missed
	w.c.process.Signal(syscall.SIGCONT)
	for _, box := range []*machine{m, &old} {
		if a := w.once(w.c.url, box.checkIn()); !a.later() {
			t.Errorf("a replica with outdated knowledge answers %d", a.status)
		}
	}
	w.c.network.Heal()
	w.expect(200, w.c.url, m.checkIn())
	w.expect(401, w.c.url, old.checkIn())
	w.agree("gate", read(w.a.dir+"/gate"))
}

func TestOutdatedGateFileChangesNothing(t *testing.T) { // R26
	t.Parallel()
	w := newWorld(t, pgtest.NewDatabase(t), hasty)
	m, straggler, first := w.admit("box"), w.admit("straggler"), read(w.a.dir+"/gate")
	old := *m

	redeploy := func() {
		w.c.end(syscall.SIGKILL)
		w.write(w.c.dir+"/gate", first)
		w.ok(os.RemoveAll(w.c.dir + "/gate.secondary"))
		w.c.start()
		w.expect(200, w.c.url, m.checkIn())
	}

	w.steerGate(wire.RotationStart)
	w.gateReaches(wire.StepRoll)
	m.fetchGate(w.b, 2)
	redeploy()
	w.gateReaches(wire.StepRoll)
	w.expect(200, w.c.url, straggler.checkIn())
	straggler.fetchGate(w.c, 2)
	w.expect(200, w.a.url, straggler.checkIn())
	w.gateReaches(wire.RotationDone)
	redeploy()
	w.expect(401, w.c.url, old.checkIn())
	w.agree("gate", read(w.a.dir+"/gate"))

	w.steerGate(wire.RotationStart)
	w.gateReaches(wire.StepRoll)
	w.steerGate(wire.RotationAbort)
	w.gateReaches(wire.RotationAborted)
	w.agree("gate.secondary", "")

	// install gives a new token to one replica. As soon as that one accepts the token, the others must too.
	install := func(file, version string) (line string) {
		w.must("planed", "gate", "new", "--version", version, w.dir+"/new")
		line, old = read(w.dir+"/new"), *m
		w.ok(os.Rename(w.dir+"/new", w.b.dir+"/"+file))
		w.b.process.Signal(syscall.SIGHUP)
		m.gate = strings.Fields(line)[1]
		w.await("b to accept the token", func() bool { return w.once(w.b.url, m.checkIn()).status == 200 })
		w.expect(200, w.a.url, m.checkIn())
		w.expect(200, w.c.url, m.checkIn())
		return line
	}
	first = install("gate", "7") // replace the token at once, as after a leak
	w.expect(401, w.a.url, old.checkIn())
	w.agree("gate", first)

	second := install("gate.secondary", "8") // a rotation by hand
	redeploy()
	w.agree("gate.secondary", second)
	w.ok(os.Rename(w.a.dir+"/gate.secondary", w.a.dir+"/gate"))
	w.a.process.Signal(syscall.SIGHUP)
	w.agree("gate", second)
}

func TestRootIntermediateAndURLChangeOnAllReplicas(t *testing.T) { // R26
	t.Parallel()
	w := newWorld(t, pgtest.NewDatabase(t), hasty)
	w.must("fleet", "login", w.url, "--ca-pin", w.pin, "--key", w.owner.keyFile)
	w.c.end(syscall.SIGTERM) // c is down during both rotations
	oldPlane, oldKey := read(w.a.dir+"/plane.json"), read(w.a.dir+"/replica.key")

	var made struct{ Root struct{ Pin string } }
	w.ok(json.Unmarshal([]byte(w.must("planed", "ca", "new-root", "--data", w.b.dir, "--json")), &made))
	w.b.process.Signal(syscall.SIGHUP)
	presents := func(r *replica, pin string) bool {
		_, err := planeclient.FetchPinnedRoot(t.Context(), r.url, pin)
		return err == nil
	}
	w.await("a to present the new root", func() bool { return presents(w.a, made.Root.Pin) })
	w.must("fleet", "rotate", "ca", "--to", made.Root.Pin, "--key", w.owner.keyFile)
	w.must("planed", "ca", "renew", "--data", w.b.dir, "--root-key", w.b.dir+"/root.next.key")
	key := read(w.b.dir + "/intermediate.key")
	w.b.process.Signal(syscall.SIGHUP)
	w.await("a to get the new intermediate", func() bool { return read(w.a.dir+"/intermediate.key") == key })

	addr, beforeURL := must(port.Reserve()), read(w.a.dir+"/plane.json")
	t.Cleanup(must(pgtest.StartBalancer(addr, w.a.addr)).Close) // the new URL leads only to replica a, never to b
	url := "https://" + strings.Replace(addr, "127.0.0.1", "localhost", 1)
	w.must("fleet", "rotate", "url", "--to", url, "--key", w.owner.keyFile)
	plane := read(w.a.dir + "/plane.json")

	w.must("planed", "ca", "renew", "--data", w.c.dir, "--root-key", w.dir+"/root.key") // renew with the retired root
	lost := read(w.c.dir + "/intermediate.key")
	w.c.start()
	w.b.end(syscall.SIGKILL)
	w.write(w.b.dir+"/plane.json", oldPlane)
	w.b.start()
	w.agree("plane.json", plane)
	w.agree("intermediate.key", key)
	w.agree("root.next.pem", "")
	for _, r := range w.all {
		if s := r.status(); s.URL != url || s.CAPin != made.Root.Pin || !presents(r, s.CAPin) {
			t.Errorf("%s has the URL %s and the root %s", r.name, s.URL, s.CAPin)
		}
		r.shows("(this one): serving, version dev, gate [1], trust [2], url [2]")
	}
	if read(w.a.dir+"/root.next.key") != "" {
		t.Error("the key of the root was shared")
	}
	if read(w.c.dir+"/intermediate.key.replaced") != lost {
		t.Error("a key that the plane never had was overwritten without a copy")
	}

	w.write(w.a.dir+"/roots.pem", read(w.a.dir+"/root.pem"))
	w.a.process.Signal(syscall.SIGHUP)
	w.agree("roots.pem", read(w.a.dir+"/root.pem"))
	w.b.end(syscall.SIGTERM)
	w.ok(os.Remove(w.b.dir + "/roots.pem")) // a person removes the additional trusted roots
	w.b.start()
	w.agree("roots.pem", "")

	// Replace replica.key, and delete the shared files from the database, as a restore does.
	for _, r := range w.all {
		r.end(syscall.SIGTERM)
		w.ok(os.Remove(r.dir + "/replica.key"))
	}
	w.sql("DELETE FROM shared")
	w.a.start()
	w.write(w.b.dir+"/replica.key", oldKey)
	w.fails("different replica.key", w.b.args()...)
	w.write(w.b.dir+"/replica.key", read(w.a.dir+"/replica.key"))
	w.write(w.b.dir+"/plane.json", beforeURL)
	w.b.start()
	w.agree("plane.json", plane)
	w.write(w.c.dir+"/replica.key", read(w.a.dir+"/replica.key"))
	// Without edition.json, the age of replica c's files is unknown. The next command also gives c a different
	// intermediate CA.
	w.ok(os.Remove(w.c.dir + "/edition.json"))
	w.must("planed", "ca", "renew", "--data", w.c.dir, "--root-key", w.b.dir+"/root.next.key")
	w.c.start()
	w.agree("intermediate.key", key)
}
