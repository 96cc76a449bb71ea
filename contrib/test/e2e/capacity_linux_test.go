//go:build integration

package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

func TestMachineReportsCapacityAndAnswersRequests(t *testing.T) { // R16, R30, R39
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "box")
	prints := func(pattern string, args ...string) string {
		t.Helper()
		out := w.must("fleet", args...)
		if !regexp.MustCompile(pattern).MatchString(out) {
			t.Fatalf("fleet %v: want %s, got %s", args, pattern, out)
		}
		return out
	}

	w.must("fleet", "exec", "box", "--detach", "--env", "WORD=hushed", "--", "sh", "-c", "echo hushed; sleep 600")
	w.must("fleet", "order", "submit", "box", "--", "sh", "-c", "echo hushed; sleep 600")
	w.run("fleet", "exec", "box", "--", "hushed-program")
	w.must("fleet", "order", "submit", "box", "--dir", "hushed-directory", "--", "hushed-program")
	w.poll("one session and one order", func() error {
		if m := w.show("box"); !m.Accepting || m.Capacity == nil || m.Capacity.Sessions != 1 || m.Capacity.Orders != 1 {
			return fmt.Errorf("%+v, %+v", m.Readiness, m.Capacity)
		}
		return nil
	})
	wide := regexp.MustCompile(`box .* dana +[1-9]\d* +[\d.]+( +[1-9][\d.]*[MGT]iB){2} .* dana +dana@`)
	w.poll("the capacity in the list", func() error { // a machine whose check-in is late does not accept work
		if r := w.run("fleet", "ls", "-o", "wide", "--accepting"); r.exit != 0 || !wide.MatchString(r.out) {
			return fmt.Errorf("want %s, got %s", wide, r)
		}
		return nil
	})

	// Start the mux before lingering is disabled. Its shared connection counts as a login on the host, and that login
	// keeps the agent running.
	w.startMux()
	prints(`box  ready`, "probe", "box")
	w.sh(h, "root", "loginctl disable-linger dana")
	prints(`box  blocked\n(?s).*linger_disabled.*enable-linger dana`, "probe", "box")
	prints(`"state": "blocked"`, "probe", "box", "--request", "--json")
	w.fails(8, "enable-linger dana", "wait", "box", "--for", "ready", "--timeout", "10ms")
	w.sh(h, "root", "loginctl enable-linger dana")
	w.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)

	out := prints(`an order started`, "logs", "box", "--request", "--wait", "--timeout", longTimeout)
	if out += w.must("fleet", "logs", "box"); strings.Contains(out, "hushed") {
		t.Errorf("the log contains a command, a variable or output: %s", out)
	}
	prints(`^.+\n.+\n$`, "logs", "box", "--request", "--wait", "--timeout", longTimeout, "-n", "2")

	// A request to upload a long log stays pending while the agent is stopped, and survives a crash of the plane.
	w.must("fleet", "stop", "box")
	w.must("fleet", "wait", "box", "--for", "stopped", "--timeout", longTimeout)
	prints(`stopped \(person\)`, "ls")
	w.sh(h, "dana", `cd .local/share/fleet-agent/*/log && seq -f 'line %g: open /home/dana/file: refused' 20000 >agentd.log.1`)
	w.fails(8, "the agent is stopped", "logs", "box", "--request", "-n", "20000", "--wait", "--timeout", "10ms")
	w.endPlane(syscall.SIGKILL)
	w.startPlane()
	w.must("fleet", "start", "box")
	w.poll("the upload", func() error {
		if at := w.show("box").Requests.Logs; at != nil {
			return fmt.Errorf("the request of %s is open", at)
		}
		return nil
	})
	r := w.run("fleet", "logs", "box", "--uploaded")
	if !strings.HasPrefix(r.out, "line ") || len(r.out) > wire.MaxLogBytes || !strings.Contains(r.out, "line 20000: open [path]: refused\n") ||
		!strings.Contains(r.String(), "older lines are missing") {
		t.Errorf("exit code %d, %d bytes: %.200s", r.exit, len(r.out), r.out)
	}
}
