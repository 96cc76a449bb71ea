//go:build integration

package e2e

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// hungryScript has a command that reads standard input, which must not swallow the rest of the script.
const hungryScript = "#!/bin/sh -eu\ncat >/dev/null\necho \"ran with $1\"\nexit 9\n"

func (w *world) saveScript(name, content string) string {
	w.t.Helper()
	file := filepath.Join(w.dir, name)
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		w.t.Fatal(err)
	}
	return file
}

func TestRunChangesMachinesInSteps(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	hosts := map[string]*lab.Host{}
	for _, name := range []string{"one", "two"} {
		hosts[name] = w.host(lab.HostSpec{Name: name})
		w.install(hosts[name], "dana", name)
		w.must("fleet", "wait", name, "--for", "ready", "--timeout", longTimeout)
	}

	t.Run("one machine", func(t *testing.T) {
		w := w.as(t)
		r := w.run("fleet", "run", "one", "--", "sh", "-c", "echo out; echo err >&2; exit 5")
		if r.exit != 5 || r.out != "out\n" || !strings.HasPrefix(r.err, "err\n") {
			t.Errorf("want the output and the exit code of the command, got %s", r)
		}
	})

	t.Run("script", func(t *testing.T) {
		w := w.as(t)
		r := w.run("fleet", "run", "--all", "--id", "hungry", "--script", w.saveScript("hungry.sh", hungryScript), "--", "a b")
		if r.exit != 3 || !strings.Contains(r.out, "one: ran with a b\n") || !strings.Contains(r.err, "failed: one,two (2)\n") {
			t.Errorf("want two failures, got %s", r)
		}
		if out := w.must("fleet", "order", "output", "hungry"); !strings.Contains(out, "two: ran with a b\n") {
			t.Errorf("want the output of the batch, got %q", out)
		}
		if out := w.must("fleet", "order", "output", "two/hungry"); out != "ran with a b\n" {
			t.Errorf("want the output of one machine, got %q", out)
		}
	})

	t.Run("canary and retry", func(t *testing.T) {
		w := w.as(t)
		w.fails(3, "0 ok, 1 failed, 1 not begun", "run", "--all", "--id", "step", "--canary", "1", "--", "cat", "ready")
		for _, h := range hosts {
			w.sh(h, "dana", "echo yes >ready")
		}
		var doc wire.Results
		out := w.must("fleet", "order", "retry", "step", "--wait", "--json")
		if err := json.Unmarshal([]byte(out), &doc); err != nil || doc.OK != 2 || doc.Results[1].Stdout != "yes\n" {
			t.Errorf("want two successes with their output, got %s, %v", out, err)
		}
	})

	t.Run("blocked machine", func(t *testing.T) {
		w := w.as(t)
		w.must("fleet", "drain", "one")
		w.poll("a blocked machine", func() error {
			if state := w.show("one").Readiness.State; state != wire.Blocked {
				return errors.New(state)
			}
			return nil
		})
		w.fails(8, "still waiting: one (draining", "run", "--all", "--", "touch", "first")
		w.must("fleet", "undrain", "one")
		w.must("fleet", "run", "one", "--", "rm", "first") // the plane may still show the drain
	})

	t.Run("cancel", func(t *testing.T) {
		w := w.as(t)
		w.must("fleet", "run", "--all", "--id", "hang", "--parallel", "1", "--detach", "--", "sleep", "600")
		w.poll("a running order", func() error {
			if out := w.must("fleet", "order", "show", "hang"); !strings.Contains(out, "1 running") {
				return errors.New(out)
			}
			return nil
		})

		r := w.run("fleet", "order", "cancel", "hang")
		if r.exit != 9 || !strings.Contains(r.err, "fleet order cancel --running hang") || !strings.Contains(r.err, "fleet: notified ") { // R48
			t.Errorf("want exit code 9, a hint, and machines that were told: %s", r)
		}

		if out := w.must("fleet", "order", "cancel", "--running", "hang"); !strings.Contains(out, "done (stopped)") {
			t.Errorf("want a stopped order, got %q", out)
		}
	})
}
