//go:build integration

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// TestOrdersWaitForMachine leaves orders for a laptop that is off. The laptop runs them when it is on
// again.
func TestOrdersWaitForMachine(t *testing.T) { // R36 to R39
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "laptop")
	if err := h.PowerOff(t.Context()); err != nil {
		t.Fatal(err)
	}
	if r := w.input("echo saved in $PWD; exit 3", "fleet", "order", "submit", "laptop", "--id",
		"backup", "-i", "--env", "WORD=unreadable", "--", "sh", "-s"); r.exit != 0 || r.out != "backup\n" {
		t.Fatalf(`got %+v, want exit 0 and r.out = "backup\n"`, r)
	}
	for _, night := range []string{"monday", "tuesday"} {
		w.must("fleet", "order", "submit", "laptop", "--id", night, "--replaces", "nightly", "--", "sh", "-c", "echo "+night+" >>nights")
	}
	if out := w.must("fleet", "order", "ls", "--state", "waiting"); strings.Count(out, "\n") != 3 || !strings.Contains(out, "sh -s") {
		t.Errorf("want two waiting orders, got %s", out)
	}
	if out, err := exec.Command("grep", "-rlE", "unreadable|saved in", w.dir+"/plane").CombinedOutput(); len(out) > 0 {
		t.Errorf("the plane stores the text of an order: %s, %v", out, err)
	}
	w.fails(8, "has not started", "order", "output", "backup")

	if err := h.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if r := w.run("fleet", "order", "wait", "backup"); r.exit != 3 {
		t.Errorf("want the exit code 3 of the script, got %s\n%s", r, w.must("fleet", "order", "ls"))
	}
	w.must("fleet", "order", "wait", "tuesday")
	w.fails(255, "cancelled (replaced)", "order", "wait", "monday")
	if out := w.sh(h, "dana", "cat nights"); out != "tuesday\n" {
		t.Errorf("want one nightly run, got %q", out)
	}
	if out := w.must("fleet", "order", "output", "backup"); out != "saved in /home/dana\n" {
		t.Errorf("want the output of the script, got %q", out)
	}
	w.followsOutput(h)
	if out := w.must("fleet", "sessions", "laptop"); !strings.Contains(out, "(order backup)") {
		t.Errorf("want the session of the order, got %s", out)
	}

	// If the workstation has no local copy of the order's command, `order show` asks the machine for it.
	w.sys("find", w.dir+"/home", "-name", "batch.backup.*", "-delete")
	if out := w.must("fleet", "order", "show", "backup"); !strings.Contains(out, "command:   sh -s\n") {
		t.Errorf("want the command of the order, got %s", out)
	}

	// The machine decides whose orders it accepts.
	key := regexp.MustCompile(`SHA256:\S+`).FindString(w.must("fleet", "signers", "ls", "laptop"))
	w.must("fleet", "signers", "rm", "laptop", "--key", key)
	w.fails(5, "not a signer of this machine", "signers", "rm", "laptop", "--key", key)
	if out := w.must("fleet", "signers", "rm", "--all", "--key", key); !strings.Contains(out, "nothing to remove") {
		t.Errorf("want no change, got %s", out)
	}

	w.must("fleet", "signers", "add", "laptop")
	if out := w.must("fleet", "signers", "rm", "--all", "--key", key, "--key", "SHA256:"+strings.Repeat("A", 43)); !strings.Contains(out, "does not accept") {
		t.Errorf("want the removal of one of two keys, got %s", out)
	}

	w.fails(255, "refused (signer_unknown)", "order", "submit", "laptop", "--wait", "--", "true")
	w.must("fleet", "signers", "add", "laptop", "--orders-only")
	if out := w.must("fleet", "signers", "ls", "laptop"); !strings.Contains(out, key) || strings.Contains(out, "plane") {
		t.Errorf("want the key again, got %s", out)
	}

	if r := w.run("fleet", "order", "submit", "laptop", "--wait", "--timeout", "1s", "--", "sleep", "60"); r.exit != 143 {
		t.Errorf("want an end by SIGTERM, got %s", r)
	}

	out := w.must("fleet", "order", "submit", "laptop", "--alone", "--wait", "--json", "--", "true")
	if !strings.Contains(out, `"state": "done"`) || !strings.Contains(out, `"exit": 0`) {
		t.Errorf("want the order, got %s", out)
	}

	w.backsUpLaptop(h)
}

// followsOutput reads the output of an order while its command runs.
func (w *world) followsOutput(h *lab.Host) {
	w.t.Helper()
	w.must("fleet", "order", "submit", "laptop", "--id", "slow", "--", "sh", "-c", "echo one; until [ -e go ]; do sleep 0.1; done; echo two")
	w.poll("a running order", func() error {
		if r := w.run("fleet", "order", "ls", "--state", "running"); !strings.Contains(r.out, "slow") {
			return errors.New(r.String())
		}
		return nil
	})

	w.fails(9, "already running", "order", "cancel", "slow")
	ctx, cancel := context.WithTimeout(w.t.Context(), hangAfter)
	defer cancel()

	follow := w.cmd(ctx, "fleet", "order", "output", "laptop/slow")
	var out lockedBuffer
	follow.Stdout = &out
	if err := follow.Start(); err != nil {
		w.t.Fatal(err)
	}

	w.poll("the first line", func() error {
		if out.String() != "one\n" {
			return fmt.Errorf("got %q", out.String())
		}
		return nil
	})

	w.sh(h, "dana", "touch go")
	if err := follow.Wait(); err != nil || out.String() != "one\ntwo\n" {
		w.t.Errorf("want both lines, got %q, %v", out.String(), err)
	}
}

// backsUpLaptop runs the commands of the example in docs/reference/scripting.md, which makes a backup of a machine
// named laptop.
func (w *world) backsUpLaptop(h *lab.Host) {
	w.t.Helper()
	page, err := os.ReadFile("../../../docs/reference/scripting.md")
	if err != nil {
		w.t.Fatal(err)
	}

	if err := os.MkdirAll(w.dir+"/home/.ssh", 0o700); err != nil {
		w.t.Fatal(err)
	}

	w.typesSection(string(page), "A job without a team")
	w.must("fleet", "run", "laptop", "--detach", "--id", "after-backup", "--", "true") // runs after the backup
	w.must("fleet", "order", "wait", "after-backup")
	if files := w.sh(h, "dana", "tar -tzf backups/*.tar.gz"); !strings.Contains(files, "./nights\n") || strings.Contains(files, "./backups") {
		w.t.Errorf("want a backup of the home directory, got %s", files)
	}
}
