//go:build integration

package moving_test

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"filippo.io/age"

	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// TestMTLSWorksWithReleasedPrograms changes a machine to mutual TLS and back, with the new plane and each released
// agent, and with the latest release's plane and the new agent.
func TestMTLSWorksWithReleasedPrograms(t *testing.T) { // R27
	t.Parallel()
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
		if name == "released plane" && release != released.Latest {
			continue
		}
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
	oldAgent, newAgent := withoutBlockers(t, release.Need(t).AgentDir), withoutBlockers(t, bin)
	oldPlane := released.Latest.Need(t).Planed()
	w := newWorldOf(t, oldPlane, oldAgent)
	a := w.agentForOrders("box")

	var ids []string
	for _, step := range []struct{ name, planed, agentd string }{
		{"upgrade-plane", "planed", oldAgent},
		{"upgrade-agent", "planed", newAgent},
		{"roll-back-plane", oldPlane, newAgent},
		{"roll-back-agent", oldPlane, oldAgent},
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
		journal := readFile(t, a.data+"/"+agentpath.OrderJournalFile)
		for _, id := range ids {
			if !strings.Contains(journal, "/"+id+`"`) {
				t.Errorf("%s: the journal has lost the order %s", step.name, id)
			}
		}
	}

	w.must(w.planed, "check", "--data", w.data)
}

// versionWithEntry returns a change that makes a job a version of the release "till". The job succeeds if it still has its
// entry at the end.
func versionWithEntry(t *testing.T, number int64) func(*wire.Order) {
	return func(o *wire.Order) {
		o.Release = &wire.ReleaseMark{Name: "till", Version: fmt.Sprint("v", number), Number: number}
		o.Argv[2] = wire.Exact(strings.Replace(string(o.Argv[2]), "exit 3", `test -f "$FLEET_EACH"`, 1))

		//lint:ignore SA1019 released programs accept only X25519 keys
		recipient, err := age.ParseX25519Recipient(o.Recipient)
		if err != nil {
			t.Fatal(err)
		}

		var sealed bytes.Buffer
		plain, err := age.Encrypt(&sealed, recipient)
		if err != nil {
			t.Fatal(err)
		}

		archive := tar.NewWriter(plain)
		if err := errors.Join(archive.WriteHeader(&tar.Header{Name: "secret", Mode: 0o600}), archive.Close(), plain.Close()); err != nil {
			t.Fatal(err)
		}
		o.Each = &wire.PerMachineFile{Name: "secret", Digest: "digest", SealedArchive: sealed.Bytes()}
	}
}

func TestVersionOutlastsRollbackOfAgentAndPlane(t *testing.T) { // R51
	t.Parallel()
	oldAgent, newAgent := withoutBlockers(t, released.Third.Need(t).AgentDir), withoutBlockers(t, bin)
	old := released.Latest.Need(t)
	w := newWorldOf(t, "planed", newAgent)
	a := w.agentForOrders("box")
	restartAgent := func(agentd string) {
		a.stop()
		w.agentd = agentd
		a.start()
	}
	restartPlane := func(planed string) {
		w.plane.end(syscall.SIGTERM)
		w.planed = planed
		w.serve()
	}
	hasFirstVersion := func() error {
		if has := w.show("box").Releases; len(has) != 1 || has[0].Version != "v1" {
			return errorf("it has %v", has)
		}
		return nil
	}

	t.Log("the released agent lets a running version end, and refuses the next one")
	first := a.submitChanged("first", versionWithEntry(t, 1))
	first.reaches(wire.OrderRunning)
	restartAgent(oldAgent)
	first.finish()
	if got := first.reaches(wire.OrderDone); !got.Succeeded() {
		t.Errorf("order: got %+v, want success", got)
	}
	a.submitChanged("second", versionWithEntry(t, 2)).reaches(wire.OrderRefused)
	w.poll("the removal of the entry", func() error {
		if left, _ := filepath.Glob(a.data + "/sessions/*/files/secret"); len(left) > 0 {
			return errorf("it stays in %q", left)
		}
		return nil
	})
	restartAgent(newAgent)
	w.poll("the version", hasFirstVersion)
	if out := w.must(old.Fleet(), "order", "ls", "--machine", "box"); !strings.Contains(out, "first") {
		t.Errorf("the released fleet lists\n%s", out)
	}

	t.Log("the released plane takes the checks and the results of a machine with a version")
	restartPlane(old.Planed())
	plain := a.submit("plain")
	plain.finish()
	plain.ranOnce()
	restartPlane("planed")
	w.poll("the version", hasFirstVersion)
	w.must("planed", "check", "--data", w.data)
}
