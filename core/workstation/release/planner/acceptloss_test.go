package planner

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestMachineKeepsLostVersion(t *testing.T) { // R53
	for _, revisions := range []string{historytest.StableAndBeta, "v4 good site=north", historytest.StableAndBeta + ";v10 failed ring=beta"} {
		r, pilot := historytest.ReleaseAfterLoss(strings.Split(revisions, ";")...)
		if v := r.LatestVersionChange(); v.State == history.Failed {
			v.Number = 30
		}

		plan, err := New(r, SyncRequest{RetryFailed: true}).PlanSync()
		if err != nil || len(plan.Deliveries) != 1 ||
			strings.Contains(historytest.NamesOf(plan.Deliveries[0].Machines), "pilot") || len(New(r, SyncRequest{}).MachinesToCrossCheck()) > 0 {
			t.Errorf("%s: the plan is %+v, %v", revisions, plan, err)
		}

		for _, m := range plan.Machines {
			if m.Machine == pilot && (m.State != releasestate.Ahead || New(r, SyncRequest{}).remedyFor(m) != "") {
				t.Errorf("%s: the pilot is %s, with the remedy %q", revisions, m.State, New(r, SyncRequest{}).remedyFor(m))
			}
		}
	}
}

func TestOnlyNamedMachineLeavesLostVersion(t *testing.T) { // R53
	r, _ := historytest.ReleaseAfterLoss("v4 good role=kiosk", "v5 good role=kiosk")
	if _, err := ChooseRollback(r, nil); historytest.CodeOf(err) != "usage" {
		t.Errorf("without a selection: %v", err)
	}
	if _, err := ChooseReinstalls(r, history.Selection{Names: []string{"pilot"}}, false); historytest.CodeOf(err) != history.CodeMissing {
		t.Errorf("--again: %v", err)
	}
	if rollback, err := ChooseRollback(r, &history.Selection{Names: []string{"pilot"}}); err != nil || rollback.To.Version != "v5" {
		t.Errorf("the rollback is %+v, %v", rollback.To, err)
	}
}

func summaryOf(t *testing.T, r *history.Release) Summary {
	t.Helper()
	sum, err := Summarize(r)
	if err != nil {
		t.Fatal(err)
	}
	return sum
}

func TestLostBackCanBeRepeated(t *testing.T) { // R53
	for _, revisions := range []string{historytest.StableAndBeta, "v4 good role=kiosk;v5 good role=kiosk", historytest.StableAndBeta + ";v6 failed ring=beta"} {
		r, pilot := historytest.ReleaseAfterLoss(strings.Split(revisions, ";")...)
		pilot.Report.HasReleases[0].Version = "v4"
		rollback, err := ChooseRollback(r, &history.Selection{LabelSelector: "ring=beta"})
		if err != nil || rollback.To.Version != "v4" || rollback.From != r.Revision(2) {
			t.Errorf("%s: the rollback is %+v, %v", revisions, rollback.To, err)
		}
	}
}

func TestBareBackAfterFailureLeavesLostVersion(t *testing.T) { // R53
	for ring, want := range map[string]string{"role=kiosk": "", "site=north": "v4"} {
		r, _ := historytest.ReleaseAfterLoss("v4 good role=kiosk", "v10 failed "+ring)
		r.LatestVersionChange().Number = 30
		if got := summaryOf(t, r).RollBackTo; got != want {
			t.Errorf("%s goes back to %q", ring, got)
		}
	}
}

func TestMachineWithOnlyLostVersionIsListed(t *testing.T) {
	r, _ := historytest.ReleaseAfterLoss("v4 good site=north", "v5 good site=north")
	if sum := summaryOf(t, r); sum.Counts.Ahead != 1 || len(sum.Machines) != 3 || sum.BlockingProblem != nil {
		t.Errorf("the summary is %+v", sum)
	}
	if _, err := ChooseRollback(r, nil); err == nil || strings.Contains(fault.Of(err).Hint, "back till pilot") {
		t.Errorf("without a selection: %#v", err)
	}
	if _, err := ChooseRollback(r, &history.Selection{Names: []string{"pilot"}}); historytest.CodeOf(err) != history.CodeMissing {
		t.Errorf("by name: %v", err)
	}
}

func TestReleaseThatOnlyMachinesHaveNeedsAttention(t *testing.T) {
	r, _ := historytest.ReleaseAfterLoss()
	if sum := summaryOf(t, r); sum.BlockingProblem == nil || len(sum.Machines) != 1 {
		t.Errorf("the summary is %+v", sum)
	}
}

func TestUnreportedEntryOfLostVersionCountsAsLost(t *testing.T) { // R53
	for reported, want := range map[int64]string{0: RemedyEach, 1: "", 9: RemedyEach} {
		r, pilot := historytest.ReleaseAfterLoss("v1 good ring=beta each")
		pilot.Report.HasReleases[0].EachEntryNumber = reported
		if got := summaryOf(t, r).Machines[0].RemedyKind; got != want {
			t.Errorf("with the entry %d, the remedy is %q", reported, got)
		}
	}
}

func TestLostRollbackIsNamed(t *testing.T) { // R53
	question := func(tm *team) string {
		sum, _ := Summarize(tm.r)
		if sum.LostRollback == nil {
			return ""
		}
		return fmt.Sprint(sum.LostRollback.Machines, len(sum.LostRollback.RepeatHints))
	}

	ask(t, "publish v1; install; publish v2; install; ", question, stories{
		"of one machine":           {"back a; install; set 3 lost", "[a] 2"},
		"of the ring":              {"back; install; set 3 lost", "[a b c] 1"},
		"of two rings":             {"publish v3 c; install; publish v1; install; set 4 lost", "[a b] 1"},
		"it has no target":         {"back a; install; set 3 lost; set 1 held", "[a] 0"},
		"an order follows":         {"back a; install; set 3 lost; publish v3", ""},
		"the same version again":   {"publish v2 b; install; publish v2 a b; install; set 4 lost", ""},
		"a failed version again":   {"set 1 failed; publish v1 a; install; set 3 lost", ""},
		"a pilot's version":        {"publish v3 b; install; publish v3 a; install; set 4 lost", ""},
		"after a rollback":         {"back; install; publish v2 a; install; set 4 lost", ""},
		"a machine is only behind": {"publish v3; install a; expired", ""},
	})
}

func TestLostPromotionIsSuspected(t *testing.T) { // R53
	question := func(tm *team) bool {
		sum, _ := Summarize(tm.r)
		return slices.ContainsFunc(sum.Machines, func(m MachineSummary) bool { return m.PromotionMayBeLost })
	}
	ask(t, "publish v1; install; publish v2 b; install; promote v2; install; ", question, stories{
		"it is lost":             {"set 3 lost", "true"},
		"something else is":      {"publish v3; set 4 lost", "false"},
		"nothing is":             {"set 3 failed", "false"},
		"the version has failed": {"set 3 lost; set 2 failed", "false"},
		"it was published again": {"set 3 lost; publish v2 c", "false"},
	})
}

func TestLostEachIsNamed(t *testing.T) { // R53
	question := func(tm *team) []string {
		sum, _ := Summarize(tm.r)
		return sum.MachinesWithLostEntry
	}
	ask(t, "publish v1; install; publish v2 a --each=a:1; install; ", question, stories{
		"nothing is lost":             {"", "[]"},
		"the first entries":           {"set 2 lost", "[a]"},
		"a new version is on its way": {"set 2 lost; publish v4 --each=a:2", "[]"},
	})
}

func TestMachineWithLostVersion(t *testing.T) { // R53
	stories{
		"needs its entries again":     {"publish v1 a --each=a:1; install; set 1 lost; publish v2 a", "error release_missing"},
		"and gets them":               {"publish v1 a --each=a:1; install; set 1 lost; publish v2 a --each=a:2", "a v2 2"},
		"had none":                    {"publish v1 a; install; set 1 lost; publish v2 a", "a v2"},
		"is sick":                     {"publish v1 a; install; set 1 lost; crash; ls a", "unhealthy, target none, keeps a version that the depot has lost"},
		"has a stopped check":         {"publish v1 a; install; set 1 lost; stop-check a; ls a", "unhealthy, target none, its health check has stopped"},
		"stays beside another ring":   {"publish v1 a; install; set 1 lost; publish v2 b; ls a", "ahead, target none, keeps a version that the depot has lost"},
		"leaves with --only":          {"publish v1 a; install; set 1 lost; publish v2 b --only; install; sync", "a leaves"},
		"catches up with a later one": {"publish v1 a; install; set 1 lost; publish v2; install b; expired a; sync", "a v2"},
		"fails a later one": {"publish v1; install; publish v2 a; install; set 2 lost; publish v3 a; fail; ls a",
			"failed, target v1, v3 ended with exit code 1"},
	}.check(t, "")
}

func TestLostEntryIsGivenAgain(t *testing.T) { // R53
	stories{
		"it needs attention":       {"ls", "a: each"},
		"for its next version":     {"again a --each=a:3; ls", ""},
		"also while frozen":        {"label a fleet.freeze=all; again a --each=a:3; ls", ""},
		"not by another machine's": {"again b --each=b:3; ls", "a: each"},
		"by a new version":         {"publish v3 --each=site=x:3; install b c; expired; ls", "a: sync"},
	}.check(t, "publish v1 --each=site=x:x1,site=y:y1,c:c1; install; publish v2 a --each=a:2; install; set 2 lost; ")
}
