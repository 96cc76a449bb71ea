package planner

import (
	"slices"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestUnhealthyVersionStopsSpreading(t *testing.T) { // R53
	stories{
		"one machine is healthy": {"expired c; sync", "c v2"},
		"a later machine is":     {"install; crash c; label d; sync", "d v2"},
		"none is": {"crash b; expired c; sync",
			"warning: till=v2 failed its health check, and no machine passes it, so the orders of c wait; to see what to do, run: fleet overview; c v2"},
		"a replaced machine does not count": {"label b replaced-by=d; expired c; sync",
			"warning: till=v2 failed its health check, and no machine passes it, so the orders of c wait; to see what to do, run: fleet overview; c v2"},
		"a named machine passes": {"crash b; again c",
			"c loses v2 (asked); warning: till=v2 failed its health check, and no machine passes it; c v2"},
		"a repair does not wait": {"crash b; expired c; again site=y",
			"c v1; warning: till=v2 failed its health check, and no machine passes it, so the orders of c wait; to see what to do, run: fleet overview; c v2"},
		"nor does that of the version": {"crash b; again a", "a v2"},
		"it needs attention":           {"waits c --for=version_unhealthy; ls", "a: again; v2 halts [c], back [till -l role=kiosk]"},
		"until a later version comes":  {"waits c --for=version_unhealthy,later_release; ls", "a: again"},
		"or the machine is replaced":   {"waits c --for=version_unhealthy; label c replaced-by=d; ls", "a: again"},
	}.check(t, "publish v1; install; publish v2; install a b; crash a; label c site=y; ")
}

func TestReplacementPassesOnlyItsHealthHold(t *testing.T) { // R53
	exempt := func(tm *team) (names []string) {
		for _, m := range tm.r.TeamMachines {
			if slices.ContainsFunc(m.WaitingOrders("till"), func(o wire.OrderRecord) bool { return o.ReleaseBasis.InheritedVersion }) {
				names = append(names, m.Name)
			}
		}
		return names
	}

	ask(t, "publish v1; install; ", exempt, stories{
		"its predecessor ran the version":  {"crash; swap a; sync", "[a]"},
		"a second swap before it installs": {"crash; swap a; swap a; sync", "[a]"},
		"a new machine":                    {"crash; join d; sync", "[]"},
		"its predecessor was behind":       {"publish v2; install b; crash b; swap a; sync", "[]"},
		"it is frozen at that version":     {"label a fleet.freeze=all; publish v2; install; swap a; sync", "[a]"},
		"it is not confirmed":              {"crash; swap a; label a unconfirmed=yes; sync", "[]"},
		"it is confirmed later": {"crash; swap a; label a unconfirmed=yes; sync; waits a --for=version_unhealthy; label a unconfirmed-; sync",
			"[a]"},
		"its order outlives the old one": {"crash; swap a; sync; delete old-a; expired a; sync", "[a]"},
		"its next version":               {"swap a; sync; install; publish v2; install b; crash b; expired a; sync", "[]"},
	})

	stories{
		"a healthy version needs no note": {"swap a; sync", "a v1"},
		"the plan explains the exception": {"crash; swap a; sync", "warning: till=v1 failed its health check, and no machine passes it; " +
			"till=v1 goes to a despite its health check, because the replaced hardware ran it; a v1"},
		"a second sync does nothing": {"crash; swap a; sync; sync", ""},
	}.check(t, "publish v1; install; ")
}

func TestPromoteRefusesWhatThePlaneWouldHold(t *testing.T) { // R53
	stories{
		"the pilots are healthy":        {"promote v2", "c v2"},
		"one of them is":                {"crash a; promote v2", "c v2"},
		"none is":                       {"crash a b; promote v2", "error version_not_good"},
		"the sick pilots were deleted":  {"delete a; delete b; left-failing c --version=2; promote v2", "error version_not_good"},
		"healthy pilots were deleted":   {"delete a; delete b; promote v2", "c v2"},
		"only one sick pilot was":       {"delete a; left-failing c --version=2; promote v2", "c v2"},
		"a former pilot is healthy":     {"crash a; label b role=other ring-; promote v2", "c v2"},
		"only a replaced pilot is":      {"crash a; label b replaced-by=d; promote v2", "error version_not_good"},
		"another version left its mark": {"left-failing c --version=1; promote v2", "c v2"},
	}.check(t, "publish v1; install; label a ring=beta; label b ring=beta; publish v2 ring=beta; install; ")
}
