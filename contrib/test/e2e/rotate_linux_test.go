//go:build integration

package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// rotate runs fleet rotate for one machine.
func (w *world) rotate(exit int, args ...string) wire.RotationResult {
	w.t.Helper()
	r := w.run("fleet", append([]string{"rotate", "box", "--json"}, args...)...)
	var doc wire.RotationResult
	if err := json.Unmarshal([]byte(r.out), &doc); err != nil || r.exit != exit || doc.Schema != wire.SchemaRotation {
		w.t.Fatalf("fleet rotate box %v: want exit %d: %s", args, exit, r)
	}
	return doc
}

// TestRotateCredential rotates the credential of a machine that is running, stopped,
// powered off or unable to write.
func TestRotateCredential(t *testing.T) { // R16, R20, R21
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "box", "--label", "env=prod")
	generation := func(want int64) func() error {
		return func() error {
			if m := w.show("box"); m.Credential.Generation != want || m.Credential.NextPending || m.Requests.Rotate != nil {
				return fmt.Errorf("%+v, %+v", m.Credential, m.Requests)
			}
			return nil
		}
	}
	w.poll("generation 2", generation(2))

	if doc := w.rotate(0, "--wait", "--timeout", longTimeout); doc.Status != wire.StatusDone || doc.CredentialGeneration != 3 || doc.RequestedAt != nil {
		t.Errorf("want a finished rotation to generation 3, got %+v", doc)
	}
	w.must("fleet", "exec", "box", "--", "true") // the data path still works

	t.Run("--older-than skips a new credential", func(t *testing.T) {
		if doc := w.rotate(0, "--older-than", "1h"); doc.Status != wire.StatusDone || doc.CredentialGeneration != 3 || doc.RequestedAt != nil {
			t.Errorf("want generation 3 without a new request, got %+v", doc)
		}
		w.poll("generation 3 to be 2 s old", func() error {
			if doc := w.rotate(0, "--older-than", "2s", "--wait", "--timeout", longTimeout); doc.CredentialGeneration != 4 {
				return fmt.Errorf("%+v", doc)
			}
			return nil
		})
	})

	t.Run("a stopped machine rotates once after its start", func(t *testing.T) {
		w.must("fleet", "stop", "box")
		w.must("fleet", "wait", "box", "--for", "stopped", "--timeout", longTimeout)
		first := w.rotate(0)

		second := w.rotate(0)
		if first.Status != wire.StatusRequested || second.RequestedAt == nil ||
			!second.RequestedAt.Equal(first.RequestedAt.Time) || !strings.Contains(first.Detail, "stopped") {
			t.Errorf("want the same pending request twice, got %+v and %+v", first, second)
		}

		if doc := w.rotate(8, "--wait", "--timeout", "1s"); doc.Status != wire.StatusRequested {
			t.Errorf("want a pending request, got %+v", doc)
		}

		w.must("fleet", "start", "box")
		if doc := w.rotate(0, "--wait", "--timeout", longTimeout); doc.CredentialGeneration != 5 {
			// If the machine finishes the first rotation before this request arrives, the
			// request causes a second rotation.
			w.poll("one generation per request", generation(doc.CredentialGeneration))
		}
	})

	t.Run("a request survives a power-off and a killed plane", func(t *testing.T) {
		before := w.show("box").Credential.Generation
		if err := h.PowerOff(t.Context()); err != nil {
			t.Fatal(err)
		}

		if doc := w.rotate(0); doc.Status != wire.StatusRequested || doc.RequestedAt == nil {
			t.Errorf("want a pending request, got %+v", doc)
		}

		w.endPlane(syscall.SIGKILL)
		w.fails(7, "", "rotate", "box")
		if err := h.Start(t.Context()); err != nil {
			t.Fatal(err)
		}

		w.startPlane()
		w.poll("the machine to return and rotate", generation(before+1))
	})

	t.Run("a machine that cannot write its credential rotates later", func(t *testing.T) {
		before := w.show("box").Credential.Generation
		w.awaitRotated(h, "dana")
		w.sh(h, "dana", "chmod 500 ~/.local/share/fleet-agent/*/")
		defer w.sh(h, "dana", "chmod 700 ~/.local/share/fleet-agent/*/")

		w.poll("the rotation to be deferred", func() error {
			if doc := w.rotate(0); doc.Status != wire.StatusDeferred || doc.CredentialGeneration != before {
				return fmt.Errorf("%+v", doc)
			}
			return nil
		})

		r := w.fails(8, "cannot save its new credential", "rotate", "box", "--wait", "--timeout", "1s")
		if !strings.Contains(r.err, "free some disk space") {
			t.Errorf("want the hint to free some disk space, got %s", r)
		}

		w.sh(h, "dana", "chmod 700 ~/.local/share/fleet-agent/*/")
		w.poll("a rotation", generation(before+1))
		w.poll("the blocker to disappear", func() error {
			if m := w.show("box"); m.Readiness.State != wire.Ready {
				return fmt.Errorf("%+v", m.Readiness)
			}
			return nil
		})
	})

	t.Run("an automation token can rotate", func(t *testing.T) {
		before := w.show("box").Credential.Generation
		token, less := filepath.Join(w.dir, "rotator"), filepath.Join(w.dir, "reader")
		w.must("fleet", "token", "add", "rotator", "--scope", "read,rotate", "--expires", "1h", "--out", token)
		w.must("fleet", "token", "add", "reader", "--scope", "read", "--expires", "1h", "--out", less)
		w.fails(9, "not allowed", "--token-file", less, "rotate", "box") // R8
		out := w.must("fleet", "--token-file", token, "rotate", "--all", "--wait", "--timeout", longTimeout, "--jsonl")
		lines := bufio.NewScanner(strings.NewReader(out))
		var res wire.Result

		var sum wire.Summary
		if !lines.Scan() || json.Unmarshal(lines.Bytes(), &res) != nil || !lines.Scan() || json.Unmarshal(lines.Bytes(), &sum) != nil ||
			!res.OK || res.Status != wire.StatusDone || sum.OK != 1 || sum.Failed != 0 {
			t.Errorf("want one successful result and a summary, got %s", out)
		}
		w.poll("the next generation", generation(before+1))
	})

	// R20: the machine keeps the current and the previous generation. The test polls, because the machine renames its
	// credential files only after the plane has accepted the new generation.
	g := w.show("box").Credential.Generation
	w.poll("the credential files", func() error {
		files := w.sh(h, "dana", `cd ~/.local/share/fleet-agent/*/ && grep -ho '"generation":[0-9]*' credential credential.previous && ls`)
		if want := fmt.Sprintf("\"generation\":%d\n\"generation\":%d\n", g, g-1); !strings.HasPrefix(files, want) ||
			strings.Contains(files, "credential.next") || strings.Contains(files, ".damaged") {
			return fmt.Errorf("want only the files of generation %d and the previous one, got %s", g, files)
		}
		return nil
	})
}
