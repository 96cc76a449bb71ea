//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/bench/swarm"
	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/protocol/wire"
)

// A load balancer sends each request of fleet and agentd to the next of three replicas in turn.
func TestAgentWorksWithThreeReplicas(t *testing.T) { // R26, R27, R38
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	replicas := w.startReplicas()
	w.install(h, "dana", "box")
	w.must("fleet", "rotate", "gate")
	w.must("fleet", "rotate", "box", "--kind", "mtls", "--wait")
	w.must("fleet", "order", "submit", "box", "--id", "job", "--sign-key", w.lab.KeyPath(), "--", "sh", "-c", "echo ran >>/tmp/ran")
	if err := replicas[0].Process.Kill(); err != nil {
		t.Fatal(err)
	}

	replicas[0].Wait()
	w.must("fleet", "order", "wait", "job")
	w.must("fleet", "logs", "box", "--request", "--wait")
	if ran := w.sh(h, "dana", "cat /tmp/ran"); strings.Count(ran, "ran") != 1 {
		t.Errorf("the order wrote %q", ran)
	}

	if m := w.show("box"); m.Credential.Kind != wire.KindMTLS || m.CloneSuspected {
		t.Errorf("got %+v", m)
	}
	w.must("fleet", "audit", "verify")
}

// startReplicas moves the plane to PostgreSQL, and replaces it with three replicas behind a load balancer.
func (w *world) startReplicas() []*exec.Cmd {
	t := w.t
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	first, mtls := w.dir+"/plane", net.JoinHostPort(w.lab.PlaneAddr(), "9443")
	w.stopPlane()
	w.must("planed", "gate", "new", first+"/gate")
	dsn, err := swarm.Migrate(t.Context(), w.bin+"/planed", first, pgtest.NewDatabase(t).DSN())
	ok(err)
	w.startPlane() // the first start creates replica.key, which the replicas need
	w.stopPlane()

	var replicas []*exec.Cmd
	var public, mutual []string
	for i := range 3 {
		dir := fmt.Sprint(first, i)
		ok(exec.Command("cp", "-a", first, dir).Run())
		a, err := port.Reserve()
		b, err2 := port.Reserve()
		ok(errors.Join(err, err2))
		r := w.cmd(t.Context(), "planed", "serve", "--data", dir, "--postgres-dsn-file", dsn, "--listen", a, "--mtls-listen", b, "--mtls-url", "https://"+mtls,
			"--gate-token-file", dir+"/gate", "--keep-connections", "0", "--test-floor", "200ms", "--check-interval", "500ms",
			"--test-silence", programs.Silence.String())
		r.Stderr = w.log

		ok(r.Start())
		t.Cleanup(func() { r.Wait() })
		replicas, public, mutual = append(replicas, r), append(public, a), append(mutual, b)
	}

	for addr, targets := range map[string][]string{strings.TrimPrefix(w.url, "https://"): public, mtls: mutual} {
		b, err := pgtest.StartBalancer(addr, targets...)
		ok(err)
		t.Cleanup(b.Close)
	}

	w.poll("three replicas", func() error {
		if r := w.run("planed", "status", "--data", first+"0"); strings.Count(r.out, ": serving") != 3 {
			return fmt.Errorf("%s\n%s", r, w.log)
		}
		return nil
	})

	return replicas
}
