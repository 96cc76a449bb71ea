//go:build integration

package e2e

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// getsAdmission copies the admission file of a machine from the workstation to the host.
func (c console) getsAdmission(name string) {
	c.t.Helper()
	file := name + ".admission"
	if err := c.h.Put(c.account, filepath.Join(c.dir, "admissions", file), file, 0o600); err != nil {
		c.t.Fatal(err)
	}
}

// TestJoinWithAdmission lets a machine join from a prepared file, at a plane with a gate token.
func TestJoinWithAdmission(t *testing.T) { // R1, R7, R37
	t.Parallel()
	w := newWorld(t)
	gate := w.dir + "/gate"
	w.must("planed", "gate", "new", gate)
	w.stopPlane()
	w.args = append(w.args, "--gate-token-file", gate)
	w.startPlane()

	h := w.host(lab.HostSpec{})
	dana := console{w, h, "dana", dataGlob}
	root := console{w, h, "root", "/var/lib/fleet-agent/root"}
	out := filepath.Join(w.dir, "admissions")
	w.must("fleet", "admit", "late", "--expires", "1s", "--out", out)
	w.must("fleet", "admit", "box", "spare", "--label", "role=kiosk", "--out", out)
	if st, err := os.Stat(filepath.Join(out, "box.admission")); err != nil || st.Mode().Perm() != 0o600 {
		t.Fatalf("want a private file, got %v, %v", st, err)
	}

	w.fails(9, "is also named box", "admit", "box", "--out", w.dir)
	if list := w.must("fleet", "ls", "-l", "role=kiosk"); strings.Count(list, "unused") != 2 {
		t.Errorf("want two unused admissions, got\n%s", list)
	}

	w.fails(3, "has not joined yet", "run", "box", "--", "true")
	for _, c := range []console{dana, root} {
		c.gets("fleet-join.sh", signedBuild{})
		for _, name := range []string{"box", "spare", "late"} {
			c.getsAdmission(name)
		}
	}

	dana.types("head -c 100 box.admission >cut; chmod 600 cut; sh fleet-join.sh --admission cut", 2, "truncated")
	joined := dana.types("chmod 644 box.admission; sh fleet-join.sh --admission box.admission", 0, "running and checked in")
	if !strings.Contains(joined, "other accounts had access") {
		t.Errorf("want a warning about the mode, got\n%s", joined)
	}
	dana.types("stat -c %a box.admission", 0, "600")
	dana.types("$agentd signers ls | grep -c SHA256", 0, "1\n")
	w.must("fleet", "run", "box", "--", "touch", "/home/dana/ordered")
	dana.types("ls ordered", 0, "ordered")
	if m := w.show("box"); m.Credential.Generation != 2 || m.Admission != nil || m.Labels["role"] != "kiosk" {
		t.Errorf("after the first check: %+v", m)
	}
	dana.types("sh fleet-join.sh --admission box.admission", 0, "already admitted")
	// This disk could be a copy of box, so the hint must not delete box.
	said := dana.types("sh fleet-join.sh --admission spare.admission", 9, "cannot join as spare")
	if !strings.Contains(said, "/current/agentd uninstall") || strings.Contains(said, "fleet delete") {
		t.Errorf("want a remedy on this machine alone, got\n%s", said)
	}
	w.declinesToDelete("box")

	root.types("sh fleet-join.sh --admission box.admission", 9, "already used")
	w.fails(0, "spare had not joined", "delete", "spare")
	root.types("sh fleet-join.sh --admission spare.admission", 9, "was deleted")
	w.poll("the admission to expire", func() error {
		if !w.show("late").Admission.Expired {
			return errors.New("it has not expired")
		}
		return nil
	})
	root.types("sh fleet-join.sh --admission late.admission", 9, "it has expired")
	w.fails(3, "expired before the machine joined", "run", "late", "--", "true")

	// An install over SSH finds the record of the machine that has joined.
	id := w.show("box").ID
	w.install(h, "dana", "box")
	if got := w.show("box").ID; got != id {
		t.Errorf("the install has created the record %s beside %s", got, id)
	}
}

// declinesToDelete answers the question about a present machine that has no link.
func (w *world) declinesToDelete(name string) {
	w.t.Helper()
	w.awaitCheckIn(name)
	a := w.atTerminal("delete", name)
	w.screen(&a.screen, "Delete (yes/no)?")
	io.WriteString(a.keys, "no\n")
	w.screen(&a.screen, "nothing was deleted")
	w.awaitCheckIn(name)
}
