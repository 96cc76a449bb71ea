package moving_test

import (
	"path"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/place"
)

// TestMTLSWorksWithReleasedPrograms changes a machine to mutual TLS and back, once with the released
// plane and the new agent, and once with the new plane and the released agent.
func TestMTLSWorksWithReleasedPrograms(t *testing.T) { // R27
	released.Each(t, released.All, testMTLSWorksWithReleasedPrograms)
}

func testMTLSWorksWithReleasedPrograms(t *testing.T, release released.Release) {
	t.Parallel()
	old := release.Need(t)
	for name, w := range map[string]func(*testing.T, ...string) *world{
		"released plane": func(t *testing.T, flags ...string) *world {
			return newWorldOf(t, old.Planed(), "agentd", flags...)
		},
		"released agent": func(t *testing.T, flags ...string) *world { return newWorldOf(t, "planed", old.Agentd(), flags...) },
	} {
		t.Run(name, func(t *testing.T) {
			w := w(t, "--mtls-listen", freeAddr(t))
			w.agent("box", readFile(t, w.data+"/root.pem"))
			for _, kind := range []string{wire.KindMTLS, wire.KindMTLS, wire.KindBearer} {
				w.must("fleet", "rotate", "box", "--kind", kind, "--wait", "--timeout", "2m")
				before := w.show("box")
				if before.Credential.Kind != kind {
					t.Fatalf("the credential has kind %s, want %s", before.Credential.Kind, kind)
				}
				w.poll("another check", func() error {
					if now := w.show("box"); !now.LastCheck.After(before.LastCheck.Time) {
						return errorf("the last check was at %s", now.LastCheck)
					}
					return nil
				})
			}
		})
	}
}

// TestOrdersSurviveChangeOfVersion replaces the plane or the agent while the machine has a finished, a running and a
// waiting order. Each order must run once, and the plane must learn how it ended.
func TestOrdersSurviveChangeOfVersion(t *testing.T) { // R38
	t.Parallel()
	released.Each(t, released.Since(released.Second), testOrdersSurviveChangeOfVersion)
}

func testOrdersSurviveChangeOfVersion(t *testing.T, release released.Release) {
	old := release.Need(t)
	oldAgent, newAgent := withoutBlockers(t, old.AgentDir), withoutBlockers(t, bin)
	w := newWorldOf(t, old.Planed(), oldAgent)
	a := w.agentForOrders("box")
	var ids []string
	for _, step := range []struct{ name, planed, agentd string }{
		{"upgrade-plane", "planed", oldAgent},
		{"upgrade-agent", "planed", newAgent},
		{"roll-back-plane", old.Planed(), newAgent},
		{"roll-back-agent", old.Planed(), oldAgent},
	} {
		t.Log(step.name)
		finished := a.submit(step.name + "-finished")
		finished.finish()
		finished.ranOnce()
		running := a.submit(step.name + "-running")
		running.reaches(wire.OrderRunning)
		a.stop()
		waiting := a.submit(step.name + "-waiting") // it is encrypted to the key in the journal
		waiting.reaches(wire.OrderWaiting)
		w.plane.end(syscall.SIGTERM)

		w.planed, w.agentd = step.planed, step.agentd
		w.serve()
		a.start()
		for _, j := range []*job{finished, running, waiting} {
			j.finish()
			j.ranOnce()
			ids = append(ids, path.Base(j.path))
		}
		// Only the journal keeps a plane from running a finished order again.
		journal := readFile(t, a.data+"/"+place.OrdersFile)
		for _, id := range ids {
			if !strings.Contains(journal, "/"+id+`"`) {
				t.Errorf("%s: the journal has lost the order %s", step.name, id)
			}
		}
	}
	w.must(w.planed, "check", "--data", w.data)
}
