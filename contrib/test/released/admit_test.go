//go:build integration

package released

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestAdmissionsInAdvanceAcrossVersions asks a plane that lacks them for an admission in advance, upgrades the plane, and rolls
// it back with an unused admission in its store.
func TestAdmissionsInAdvanceAcrossVersions(t *testing.T) {
	Each(t, Before(Third), testAdmissionsInAdvanceAcrossVersions)
}

func testAdmissionsInAdvanceAcrossVersions(t *testing.T, release Release) {
	old, now := release.Need(t).Bin, current(t)
	w, plane, _ := newWorkstation(t, old)
	fleet, oldFleet := filepath.Join(now, "fleet"), filepath.Join(old, "fleet")
	w.must(fleet, "login", w.url, "--ca-pin", plane.CAPin, "--invite-file", plane.InviteFile)
	if out, exit := w.run(fleet, "admit", "box", "--out", w.home); exit != 9 || !strings.Contains(out, "too old") {
		t.Errorf("at the released plane: exit %d: %s", exit, out)
	}

	w.stop()
	w.programs = now
	w.start()
	w.must(fleet, "admit", "box", "--out", w.home)
	w.must(oldFleet, "show", "box")
	w.stop()

	w.programs = old
	w.start()
	w.must(oldFleet, "delete", "box")
}
