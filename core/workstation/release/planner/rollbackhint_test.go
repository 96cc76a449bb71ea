package planner

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

// installedRelease is NewReleaseWithRings after each machine has installed its version. The check fails on the machines in
// "unhealthy".
func installedRelease(revisions, unhealthy string) *history.Release {
	r := historytest.NewReleaseWithRings(strings.Split(revisions, ";")...)
	for _, m := range r.TeamMachines {
		if v := r.AssignableVersions().Assign(m).Target; v != nil {
			m.Report.HasReleases = []wire.MachineRelease{{ReleaseMark: v.Mark(), Unhealthy: strings.Contains(unhealthy, m.Name)}}
		}
	}
	return r
}

func TestBackDoesNotGuessBetweenTwoVersions(t *testing.T) { // R53
	const promotedLast = historytest.StableAndBeta + ";v7 good ring=beta;v5 good role=kiosk promotion"
	const pilotedLast = "v3 good role=kiosk;" + historytest.StableAndBeta
	const beta, stable = "fleet release back till -l ring=beta", "fleet release back till -l role=kiosk --except pilot"
	for _, c := range []struct {
		revisions, unhealthy string
		hints                []string
	}{
		{promotedLast, "", []string{beta, stable}},
		{promotedLast, "pilot", []string{beta, stable}},
		{pilotedLast, "stable", []string{stable, beta}},
		{pilotedLast, "", nil},
		{pilotedLast, "pilot", nil},
		{pilotedLast, "stable pilot", nil},
		{historytest.StableAndBeta, "stable", []string{beta}}, // v4 has no rollback
		{historytest.StableAndBeta + ";v7 good ring=beta;v8 failed ring=beta;v5 good role=kiosk promotion", "pilot", []string{beta, stable}},
		{historytest.StableAndBeta + ";v7 good ring=beta;v8 unproven ring=beta;v5 good role=kiosk promotion", "pilot", []string{stable}},
	} {
		_, err := ChooseRollback(installedRelease(c.revisions, c.unhealthy), nil)
		var hints []string
		if err != nil {
			hints = regexp.MustCompile("fleet release back.*").FindAllString(fault.Of(err).Hint, -1)
		}
		if (err == nil) != (c.hints == nil) || !slices.Equal(hints, c.hints) {
			t.Errorf("%+v: got %q, %v", c, hints, err)
		}
	}
}

func TestFailingCheckHasRollbackForItsRing(t *testing.T) { // R53
	for revisions, want := range map[string]string{
		historytest.StableAndBeta + ";v7 good ring=beta;v5 good role=kiosk promotion": "v5: till -l ring=beta",
		historytest.StableAndBeta + ";v5 good site=north promotion":                   "v4: till --all",
		"v3 good role=kiosk;v4 good role=kiosk;v5 failed ring=beta":                   "v3: till -l role=kiosk",
		"v4 good role=kiosk": "",
	} {
		var sum Summary
		if err := fillSummary(installedRelease(revisions, "pilot"), &sum); err != nil {
			t.Fatal(err)
		}

		got := ""
		for _, m := range sum.Machines {
			if m.RollbackHint != nil {
				got += m.RollbackHint.To + ": " + strings.Join(m.RollbackHint.Args, " ")
			}
		}

		if got != want {
			t.Errorf("%s: got %q", revisions, got)
		}
	}
}

func TestPromotionHeedsChecksOfPilots(t *testing.T) { // R53
	for _, c := range []struct {
		unhealthy, code string
		warnings        int
	}{{"pilot", "", 0}, {"office", "", 1}, {"stable office", "version_not_good", 0}} {
		p, err := ChoosePromotion(installedRelease("v4 good role=kiosk;v5 good site=north", c.unhealthy), "v5", nil)
		if historytest.CodeOf(err) != c.code || len(p.Warnings) != c.warnings {
			t.Errorf("%+v: got %q, %v", c, p.Warnings, err)
		}
	}
}

func TestFailedRepairDoesNotHideFailingCheck(t *testing.T) { // R53
	r := installedRelease(historytest.StableAndBeta, "pilot")
	r.TeamMachines[1].Report.RepeatInstallOrders = []wire.OrderRecord{{State: wire.OrderDone, Exit: new(1), Release: new(r.LatestMark())}}
	if _, err := ChoosePromotion(r, "v5", nil); historytest.CodeOf(err) != "version_not_good" {
		t.Errorf("the promotion gets %v", err)
	}
	var sum Summary
	if err := fillSummary(r, &sum); err != nil || sum.Counts.Failed != 1 || sum.Machines[1].RollbackHint == nil {
		t.Errorf("want a failed machine with a rollback, got %+v, %v", sum.Machines, err)
	}
}

func TestRollbackHintOfLatestVersion(t *testing.T) { // R53
	question := func(tm *team) []string {
		if hint := rollbackHintFor(tm.r, tm.r.LatestVersionChange()); hint != nil {
			return hint.Args
		}
		return nil
	}

	ask(t, "publish v1; install; publish v2; install; ", question, stories{
		"a ring":            {"", "[till -l role=kiosk]"},
		"a trial":           {"publish v3", "[]"},
		"a damaged version": {"set 2 damaged", "[]"},
		"two selections": {"label d role- site-; label a site=y; label b site=z; publish v3 site=y; install; promote v3 site=z; install",
			"[till --all --except c]"},
	})
}

func TestRollbackChoosesItsVersion(t *testing.T) { // R53
	stories{
		"past a failed version":               {"publish v3 a; fail; publish v4 a; install; back", "a v2"},
		"past another machine's rollback":     {"back b; install; publish v3 a; install; back", "a v2"},
		"not past an undecided one":           {"publish v3 a; install; publish v4; install; set 3 undecided; back", "error release_undecided"},
		"none before the first of a ring":     {"label d role-; publish v3 d; install; back", "error not_found"},
		"from a held rollback":                {"publish v3; install; back; install; set 4 held; back a", "a v2"},
		"from a damaged version":              {"set 2 damaged; back", "a v1; b v1; c v1"},
		"a failure beside a sick version":     {"crash b; publish v3 a; fail; back", "aborts v3; a v2"},
		"a held version beside a sick one":    {"crash b; publish v3 a; install; set 3 held; back", "a v2"},
		"a sick rollback is no suspect":       {"back b; install; crash b; publish v3 a; install; back", "a v2"},
		"nor a first trial":                   {"label d role-; publish v3 d; install; set 3 unproven; crash d; publish v4 a; install; back", "a v2"},
		"nor a machine that is behind":        {"publish v3 b c; install c; crash b; publish v4 a; install; back", "a v2"},
		"one of two is sick":                  {"publish v3; fail c; crash a; back a b", "a v1; b v1"},
		"a sick machine has failed too":       {"publish v3; fail a; crash a; back a", "aborts v3; a v2"},
		"a failed promotion spares the pilot": {"publish v3 a; install; promote v3 b; fail; back", "aborts v3; b v2"},
		"an unproven rollback is repeated":    {"back a --window=sun; back --window=any", "a v1"},
		"a held one is not hurried":           {"back --window=sun; install a; set 3 held; back b --window=any", "b v1"},
		"a machine outside it is not":         {"back a b --window=sun; install a; back --window=any", "hurries; b v1"},
	}.check(t, "publish v1; install; publish v2; install; ")
}

func TestEmptyMachineIsNotRolledBack(t *testing.T) {
	tm := newTeam()
	tm.play("publish v1; install; publish v2; install; join d; sync")
	for hint, want := range map[*RollbackHint]string{
		rollbackHintByName(tm.r, "a"):                     "to roll a back from v2 to v1",
		rollbackHintByName(tm.r, "d"):                     "to install v1 instead of v2 on d",
		rollbackHintFor(tm.r, tm.r.LatestVersionChange()): "to install v1 instead of v2 on a, b, c",
	} {
		if got := hint.Step("to").Text; !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
