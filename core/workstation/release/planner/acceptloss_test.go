package planner

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestMachineKeepsLostVersion(t *testing.T) { // R53
	for _, revisions := range []string{historytest.StableAndBeta, "v4 good site=north", historytest.StableAndBeta + ";v10 failed ring=beta"} {
		r, pilot := historytest.AfterLoss(strings.Split(revisions, ";")...)
		if v := r.Latest(); v.State == history.Failed {
			v.Number = 30
		}
		plan, err := PlanSync(r, Request{Failed: true}, historytest.Now)
		if err != nil || len(plan.Deliveries) != 1 || strings.Contains(historytest.NamesOf(plan.Deliveries[0].Machines), "pilot") || len(PlanDepartures(r, Request{})) > 0 {
			t.Errorf("%s: the plan is %+v, %v", revisions, plan, err)
		}
		for _, m := range plan.Concerned {
			if m.Machine == pilot && (m.State != standing.Ahead || remedyFor(r, m) != "") {
				t.Errorf("%s: the pilot is %s, with the remedy %q", revisions, m.State, remedyFor(r, m))
			}
		}
	}
}

func TestOnlyNamedMachineLeavesLostVersion(t *testing.T) { // R53
	r, _ := historytest.AfterLoss("v4 good role=kiosk", "v5 good role=kiosk")
	if _, err := ChooseRollback(r, nil); historytest.CodeOf(err) != "usage" {
		t.Errorf("without a selection: %v", err)
	}
	if _, err := ChooseAgain(r, history.Selection{Names: []string{"pilot"}}, false); historytest.CodeOf(err) != history.CodeMissing {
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
		r, pilot := historytest.AfterLoss(strings.Split(revisions, ";")...)
		pilot.Report.Has[0].Version = "v4"
		rollback, err := ChooseRollback(r, &history.Selection{Selector: "ring=beta"})
		if err != nil || rollback.To.Version != "v4" || rollback.From != r.Revision(2) {
			t.Errorf("%s: the rollback is %+v, %v", revisions, rollback.To, err)
		}
	}
}

func TestBareBackAfterFailureLeavesLostVersion(t *testing.T) { // R53
	for ring, want := range map[string]string{"role=kiosk": "", "site=north": "v4"} {
		r, _ := historytest.AfterLoss("v4 good role=kiosk", "v10 failed "+ring)
		r.Latest().Number = 30
		if got := summaryOf(t, r).BackTo; got != want {
			t.Errorf("%s goes back to %q", ring, got)
		}
	}
}

func TestMachineWithOnlyLostVersionIsListed(t *testing.T) {
	r, _ := historytest.AfterLoss("v4 good site=north", "v5 good site=north")
	if sum := summaryOf(t, r); sum.Counts.Ahead != 1 || len(sum.Machines) != 3 || sum.Problem != nil {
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
	r, _ := historytest.AfterLoss()
	if sum := summaryOf(t, r); sum.Problem == nil || len(sum.Machines) != 1 {
		t.Errorf("the summary is %+v", sum)
	}
}

func TestUnreportedEntryOfLostVersionCountsAsLost(t *testing.T) { // R53
	for reported, want := range map[int64]string{0: RemedyEach, 1: "", 9: RemedyEach} {
		r, pilot := historytest.AfterLoss("v1 good ring=beta each")
		pilot.Report.Has[0].Entry = reported
		if got := summaryOf(t, r).Machines[0].Remedy; got != want {
			t.Errorf("with the entry %d, the remedy is %q", reported, got)
		}
	}
}
