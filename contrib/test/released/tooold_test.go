//go:build integration

package released

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestOldPlaneGetsOneError runs the current fleet against each plane before the latest release. Such a plane ignores
// what it does not know, such as --since, so these commands must change nothing there.
func TestOldPlaneGetsOneError(t *testing.T) {
	Each(t, Before(Latest), func(t *testing.T, release Release) {
		old, now := release.Need(t), current(t)
		w, plane, _ := newWorkstation(t, old.Bin)
		w.must(old.Fleet(), "login", w.url, "--ca-pin", plane.CAPin, "--invite-file", plane.InviteFile)
		audit := w.must(old.Fleet(), "audit", "--json")

		fleet := filepath.Join(now, "fleet")
		for _, line := range []string{"ls", "overview", "run --all -- true", "person unlock dana --since 1h"} {
			out, exit := w.run(fleet, strings.Fields(line)...)
			if exit != 9 || strings.Count(out, "too old") != 1 || !strings.Contains(out, "fleet setup USER@HOST --upgrade") {
				t.Errorf("fleet %s: want one error that names the upgrade, got exit %d: %s", line, exit, out)
			}
		}
		if after := w.must(old.Fleet(), "audit", "--json"); after != audit {
			t.Errorf("a refused command has changed the plane: %s", after)
		}

		w.stop()
		w.programs = now
		w.start()
		w.must(fleet, "admit", "box", "--out", w.home)
	})
}
