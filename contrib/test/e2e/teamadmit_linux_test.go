//go:build integration

package e2e

import (
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// TestAdmittedMachineBelongsToTeam never uses the admitting computer again.
func TestAdmittedMachineBelongsToTeam(t *testing.T) { // R7, R48
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	kiosk := console{w, h, "dana", dataGlob}
	dir := w.dir + "/team"
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "team", "init", dir)
	mo := w.newComputer("mo")
	w.must("fleet", "team", "add", "mo", "--key", mo.key+".pub", "--invite", w.dir+"/mo.invite")
	w.must("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--out", w.dir+"/fleet-join.sh")
	w.must("fleet", "admit", "kiosk", "--label", "site=north", "--out", w.dir+"/admissions")

	mo.must("fleet", "team", "use", dir, "--invite-file", w.dir+"/mo.invite")
	mo.must("fleet", "run", "--selector", "site=north", "--id", "early", "--detach", "--", "sh", "-c", "echo ran >> ~/early; echo before the join")
	if err := kiosk.h.Put("dana", filepath.Join(w.dir, "fleet-join.sh"), "fleet-join.sh", 0o600); err != nil {
		t.Fatal(err)
	}
	kiosk.getsAdmission("kiosk")
	w.sh(kiosk.h, "dana", "cd; sh fleet-join.sh --admission kiosk.admission")
	mo.must("fleet", "order", "wait", "early", "--timeout", longTimeout)
	if got := w.sh(kiosk.h, "dana", "cat ~/early"); strings.TrimSpace(got) != "ran" {
		t.Errorf("the early order has left %q", got)
	}

	mo.prints("after the join", "run", "kiosk", "--", "echo", "after the join")
	mo.prints("before the join", "order", "output", "kiosk/early")
	own := strings.TrimSpace(w.sh(kiosk.h, "dana", dataGlob+"/current/agentd id --audience"))
	w.sys("grep", "-rqF", own, dir) // mo has recorded the machine's own address
}
