//go:build integration

package released

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestReleasedProgramsGiveOperatorNoMore lets an operator use a released fleet, first with a plane of this version, and
// then with a released plane on the same store.
func TestReleasedProgramsGiveOperatorNoMore(t *testing.T) { // R8
	old, now := Latest.Need(t), current(t)
	dana, plane, _ := newWorkstation(t, now)
	fleet, invitation := filepath.Join(now, "fleet"), filepath.Join(dana.home, "ola.invite")
	dana.must(fleet, "login", dana.url, "--ca-pin", plane.CAPin, "--invite-file", plane.InviteFile)
	dana.must(fleet, "person", "add", "ola", "--role", "operator", "--out", invitation)

	ola := &workstation{t: t, home: t.TempDir()}
	key := filepath.Join(ola.home, "key")
	newKey(t, key)
	ola.must(old.Fleet(), "login", dana.url, "--ca-pin", plane.CAPin, "--invite-file", invitation, "--key", key)
	for _, planed := range []string{now, old.Bin} {
		dana.stop()
		dana.programs = planed
		dana.start()
		if out := ola.must(old.Fleet(), "whoami"); !strings.Contains(out, "ola (operator)") {
			t.Errorf(`%s: output = %s, want text containing "ola (operator)"`, planed, out)
		}

		ola.must(old.Fleet(), "person", "ls")
		for _, args := range [][]string{
			{"person", "lock", "dana"},
			{"person", "add", "eve", "--out", filepath.Join(ola.home, "eve.invite")},
		} {
			if out, exit := ola.run(old.Fleet(), args...); exit != 9 {
				t.Errorf("%s: %v: exit %d: %s", planed, args, exit, out)
			}
		}
	}
}
