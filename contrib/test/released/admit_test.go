//go:build integration

package released

import (
	"path/filepath"
	"testing"
)

// TestAdmissionsInAdvanceAcrossVersions rolls the plane back with an unused admission in its store.
func TestAdmissionsInAdvanceAcrossVersions(t *testing.T) {
	old, now := Latest.Need(t), current(t)
	w, plane, _ := newWorkstation(t, now)
	fleet := filepath.Join(now, "fleet")
	w.must(fleet, "login", w.url, "--ca-pin", plane.CAPin, "--invite-file", plane.InviteFile)
	w.must(fleet, "admit", "box", "--out", w.home)
	w.must(old.Fleet(), "show", "box")
	w.stop()

	w.programs = old.Bin
	w.start()
	w.must(old.Fleet(), "delete", "box")
}
