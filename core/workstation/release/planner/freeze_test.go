package planner

import "testing"

func TestFreezeHolds(t *testing.T) { // R53
	stories{
		"a version skips the machine":      {"publish v2", "b v2; c v2"},
		"its state":                        {"publish v2; install; ls a", "frozen, target v1, -"},
		"all machines are frozen":          {"label a site=y; publish v2 site=y", "error frozen"},
		"a promotion for frozen machines":  {"publish v2 b; install; label a site=y; promote v2 site=y", ""},
		"the freeze ends during the trial": {"publish v2; label a fleet.freeze-; sync", "a v2"},
		"the overview says so":             {"publish v2; label a fleet.freeze-; ls", "a: sync"},
		"a newcomer is no canary":          {"publish v2; label d; sync", "d v1"},
		"the version has failed meanwhile": {"publish v2; fail b; label a fleet.freeze-; sync", ""},
		"a person has cancelled its order": {"publish v2; label a fleet.freeze-; sync; cancelled a; sync", ""},
		"a repair":                         {"publish v2; install; again a", "a v1"},
		"no repair of a failed version":    {"publish v2 a; install; set 2 failed; again a", "error release_older"},
		"no repair of an ended version":    {"publish v2 --only; install; again a", "error frozen"},
		"a hotfix":                         {"publish fix a", "warning: till=fix overrides the freeze on a; a fix"},
		"it outlasts a sync":               {"publish fix a; sync", ""},
		"also without a basis":             {"publish fix a; no-basis; sync", ""},
		"and an interrupted sync": {"publish fix a; label a fleet.window=sun; sync --cut; sync",
			"warning: till=fix overrides the freeze on a; a fix sun"},
		"which needs attention": {"publish fix a; label a fleet.window=sun; sync --cut; ls", "a: sync"},
		"a good hotfix": {"publish fix a b; install b; cancelled a --code=outdated; sync",
			"warning: till=fix overrides the freeze on a; a fix"},
		"a failed hotfix":              {"publish fix a b; fail b; cancelled a --code=outdated; sync", ""},
		"a forgotten hotfix":           {"publish fix a; set 2 forgotten; cancelled a --code=outdated; sync", ""},
		"a rollback skips the machine": {"publish v2; install; back", "b v1; c v1"},
	}.check(t, "publish v1; install; label a fleet.freeze=all; ")
}

func TestFreezeMeetsWaitingOrder(t *testing.T) { // R53
	stories{
		"it needs attention":               {"publish v2; label a fleet.freeze=till; ls", "a: outdated"},
		"a sync cancels it":                {"publish v2; label a fleet.freeze=till; sync", "a loses v2 (frozen)"},
		"the freeze of another release":    {"publish v2; label a fleet.freeze=base; sync", ""},
		"the machine was named before":     {"publish v2 a; label a fleet.freeze=all; sync", "a loses v2 (frozen)"},
		"likewise without a basis":         {"publish v2 a; no-basis; label a fleet.freeze=all; sync", "a loses v2 (frozen)"},
		"any sync renews it afterwards":    {"publish v2; label a fleet.freeze=all; sync; label a fleet.freeze-; sync", "a v2"},
		"a person's cancellation stays":    {"publish v2; cancelled a; sync a", ""},
		"an unknown cause, from cron":      {"publish v2; no-basis; cancelled a; sync", ""},
		"an unknown cause, from a label":   {"publish v2; no-basis; cancelled a; sync a", "a v2"},
		"a cause that is no label":         {"publish v2; no-basis; cancelled a --code=batch_failed; sync a", ""},
		"a first set-up":                   {"label d fleet.freeze=all fleet.window=sun; sync", "labels do not delay the initial setup of d; d v1"},
		"it goes on after another release": {"label d fleet.freeze=all; sync; other-release d; sync", ""},
		"a further release is no set-up":   {"label d fleet.freeze=all; other-release d; sync", ""},
		"nor does it pass the window":      {"label d fleet.window=sun; other-release d; sync", "d v1 sun"},
		"nor --again":                      {"label d fleet.freeze=all; other-release d; again d", "error frozen"},
	}.check(t, "publish v1; install; ")
}

func TestReplacementGetsFrozenVersion(t *testing.T) { // R53
	stories{
		"at once, with the current secret": {"label d fleet.frozen.till=v1; sync", "labels do not delay the initial setup of d; d v1 new"},
		"its order stays":                  {"label d fleet.frozen.till=v1; sync; sync", ""},
		"it is behind until then":          {"label d fleet.frozen.till=v1; ls d", "behind, target v1, no order on its way"},
		"--again":                          {"label d fleet.frozen.till=v1; again d", "labels do not delay the initial setup of d; d v1 new"},
		"no later version":                 {"label d fleet.frozen.till=v1; publish v3", "a v3 new; b v3 new; c v3 new"},
		"the old machine had no version":   {"label d fleet.frozen.base=v1; sync", ""},
		"the version is gone":              {"label d fleet.frozen.till=v0; sync; ls", "d: frozen"},
		"a person has decided":             {"label d fleet.frozen.till=v0; publish v3 d; ls", ""},
	}.check(t, "publish v1 --each=site=x:old; install; publish v2 --each=site=x:new; install; label d fleet.freeze=all fleet.window=sun; ")
}

func TestWindowHolds(t *testing.T) { // R53
	stories{
		"a version waits":                    {"publish v2 a", "a v2 sun"},
		"a repair does not":                  {"again a --window=any", "a v1"},
		"--window names the machine":         {"publish v2 a b --window=any", "--window overrides fleet.window on a; a v2; b v2"},
		"the same window":                    {"publish v2 a --window=sun", "a v2 sun"},
		"the override outlasts a sync":       {"publish v2 a --window=any; sync a", ""},
		"and the label":                      {"publish v2 a; install; back --window=sat; label a fleet.window-; sync", ""},
		"but not a new label":                {"publish v2 a --window=any; label a fleet.window=sat; sync", "a loses v2 (window); a v2 sat"},
		"a new label with that window":       {"publish v2 a --window=sat; label a fleet.window=sat; sync", ""},
		"catching up overrides nothing":      {"publish v2 --window=sat; install b; expired a; sync", "a v2 sun"},
		"no label, but a version's window":   {"publish v2 --window=sat; install a; expired b; sync", "b v2 sat"},
		"the label ends":                     {"publish v2 a; label a fleet.window-; sync", "a loses v2 (window); a v2"},
		"no basis, from cron":                {"publish v2 a; no-basis; label a fleet.window-; sync", ""},
		"no basis, from a label":             {"publish v2 a; no-basis; label a fleet.window-; sync a", "a loses v2 (window); a v2"},
		"no basis, and no window":            {"publish v2 b; no-basis; sync b", ""},
		"no basis, and a rollback":           {"publish v2 b; install; back --window=sat; no-basis; sync b", ""},
		"no basis, and a retry":              {"publish v2 b; expired; retry 2 b --window=sat; no-basis; sync b", ""},
		"a set-up ignores a new label":       {"label d; sync; label d fleet.window=sun; sync", ""},
		"a repair hurries no trial":          {"publish v2 a; again a --window=any", "a loses v2 (asked); a v1; a v2 sun"},
		"a repair passes a version's window": {"publish v2 b c --window=sat; install c; again b", "b loses v2 (asked); b v1; b v2 sat"},
		"a rollback says so":                 {"publish v2 a; install; back", "waits; a v1 sun"},
		"a repeated command warns":           {"publish v2 a; publish v2 a --window=any", "repeats 2, 1 warnings"},
		"only with --window":                 {"publish v2 a; publish v2 a", "repeats 2, 0 warnings"},
		"and another window":                 {"publish v2 b; publish v2 b --window=any", "repeats 2, 0 warnings"},
	}.check(t, "publish v1; install; label a fleet.window=sun; ")
}

func TestWaitingRollbackGetsAnotherWindow(t *testing.T) { // R53
	stories{
		"for all that wait":                {"back --window=any", "hurries; b v1; c v1"},
		"for one machine":                  {"back b --window=any", "hurries; b v1"},
		"with --to":                        {"back b --to=v1 --window=any", "hurries; b v1"},
		"with another --to":                {"back b --to=v2 --window=any", "b v2"},
		"not for one that has begun":       {"running b; expired c; back --window=any", "hurries; c v1"},
		"not for one with a later version": {"publish v3 b; label a site=y; back a c --window=any", "hurries; c v1"},
		"not for a frozen machine":         {"label b fleet.freeze=all; back --window=any", "hurries; c v1"},
		"none waits":                       {"install; back --window=any", "error already_back"},
		"no window":                        {"back", "error already_back"},
		"an unknown machine":               {"back z --window=any", "error not_found"},
		"a gap":                            {"set 2 missing; back --window=any", "error release_missing"},
		"a later version is no rollback":   {"publish v3; install a; back --window=any", "a v1; b v1; c v1"},
	}.check(t, "publish v1; install; publish v2; install; back --window=sun; install a; ")
}

func TestHintEndsHotfix(t *testing.T) { // R53
	question := func(tm *team) int {
		machines, _ := MachineStates(tm.r)
		return len(RejoinAfterHotfixSteps(tm.r, machines))
	}
	ask(t, "publish v1; install; publish fix a; install; ", question, stories{
		"after the freeze":  {"", "1"},
		"during it":         {"label a fleet.freeze=all", "0"},
		"no ring":           {"label a role-", "0"},
		"an undecided ring": {"set 1 undecided", "0"},
		"a damaged one":     {"set 1 damaged", "0"},
	})
}

func TestRollbackOfFrozenMachine(t *testing.T) { // R53
	question := func(tm *team) int64 { return tm.r.LatestVersionChange().TakesBackNumber }
	ask(t, "publish v1; install; label a fleet.freeze=all; publish v2; install; ", question, stories{
		"with the others":              {"back", "2"},
		"alone, it takes nothing back": {"back a", "0"},
		"unless it has that version":   {"label b fleet.freeze=all; back b", "2"},
		"or is no longer frozen":       {"label a fleet.freeze-; back a", "2"},
		"a ring without machines":      {"label a role-; label b role-; label c role-; back", "2"},
	})
}

func TestBasisOfOrder(t *testing.T) { // R53
	question := func(tm *team) []bool {
		basis := tm.machine("a").WaitingOrders("till")[0].ReleaseBasis
		return []bool{basis.Urgent, basis.IsHotfix}
	}
	ask(t, "publish v1; install; ", question, stories{
		"an update":      {"publish v2", "[false false]"},
		"a rollback":     {"publish v2; install; back", "[true false]"},
		"a hotfix":       {"label a fleet.freeze=all; publish v2 a", "[true true]"},
		"a promoted one": {"label a fleet.freeze=all; publish v2 b; install; promote v2 a", "[true true]"},
		"a removal":      {"label a fleet.freeze=all; publish v2 --cut; set 2 removal; sync", "[false false]"},
	})
}

func TestFreezeAndWindowSpareRepairs(t *testing.T) { // R53
	stories{
		"a new window":                    {"again a; label a fleet.window=sun; sync", ""},
		"a freeze at a version on trial":  {"publish v2 a; install; set 2 unproven; again a; label a fleet.freeze=all; sync", ""},
		"a later version hides no hotfix": {"label a fleet.freeze=all; publish fix a; publish v3; ls a", "behind, target v1, fix waiting"},
		"a hotfix after the freeze":       {"label a fleet.freeze=all; publish fix a; cancelled --code=outdated; label a fleet.freeze-; sync", "a fix"},
		"a damaged hotfix":                {"label a fleet.freeze=all; publish fix a; cancelled --code=outdated; set 2 damaged; sync a", ""},
		"another machine's hotfix": {"label a fleet.freeze=all; publish fix a b*; no-basis; label b fleet.freeze=all; sync",
			"b loses fix (frozen)"},
		"a frozen machine at an ended version": {"label a fleet.freeze=all; publish v2 --only; install; ls a", "frozen, target v2, -"},
		"a replacement lacks only its order":   {"label d fleet.freeze=all fleet.frozen.till=v1; ls", "d: sync"},
		"a repair takes --window":              {"again a --window=sat", "a v1 sat"},
		"an ahead machine is not repaired":     {"publish v2 site=x; install; set 2 failed; label a fleet.window=sun; stop-check a; sync", ""},
	}.check(t, "publish v1; install; ")
}

func TestRollbackDoubtsOnlyAnotherVersionOnFrozenMachine(t *testing.T) {
	tm := newTeam()
	tm.play("publish v1; install; label a fleet.freeze=all")
	for outcome, doubts := range map[Outcome]bool{
		{MachineID: "a", Action: ActionInstall, ToVersion: "v2"}:                    true,
		{MachineID: "b", Action: ActionInstall, ToVersion: "v2"}:                    false,
		{MachineID: "a", Action: ActionCancelOrder, ToVersion: "v2"}:                false,
		{MachineID: "a", Action: ActionInstall, FromVersion: "v1", ToVersion: "v1"}: false,
	} {
		if got := (Rollback{From: tm.r.LatestVersionChange()}).ConfirmationWarning(tm.r, &Preview{Outcomes: []Outcome{outcome}}); (got != "") != doubts {
			t.Errorf("%+v: got %q", outcome, got)
		}
	}
}

func TestPlaneCannotInventHotfix(t *testing.T) { // R53
	tm := newTeam()
	tm.play("publish v1; install; publish v2 a; label a fleet.freeze=all; sync")
	tm.machine("a").Report.Orders[0].ReleaseBasis.IsHotfix = true
	if got := tm.play("sync"); got != "" {
		t.Errorf("got %q", got)
	}
}
