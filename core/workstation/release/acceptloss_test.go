package release

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
)

// afterLoss returns a release whose machine "pilot" has the lost version v9. A member has accepted the loss up to 20.
func afterLoss(revisions ...string) (r *Release, pilot *machine) {
	r = ringRelease(revisions...)
	pilot = r.machineNamed("pilot")
	pilot.report.Has = []wire.MachineRelease{{ReleaseMark: wire.ReleaseMark{Name: r.Name, Version: "v9", Number: 9}}}
	r.indexes = []indexDoc{r.indexWithoutGaps(header{Number: 20}, 0)}
	return r, pilot
}

func TestAcceptedLossExcusesNoOtherRevision(t *testing.T) { // R53
	for name, c := range map[string]struct {
		seen             int64
		hides, isStopped bool
	}{
		"lost":                    {seen: 12},
		"only a sleeper knows it": {seen: 15},
		"before the backup":       {seen: 5, isStopped: true},
		"after the acceptance":    {seen: 21, isStopped: true},
		"hidden afterwards":       {seen: 12, hides: true, isStopped: true},
	} {
		r := ringRelease("v1 good role=kiosk", "v2 good role=kiosk")
		r.gaps = []gap{{number: min(c.seen, 12)}}
		r.indexes = []indexDoc{r.indexWithoutGaps(header{Number: 20}, 10)}
		if c.hides {
			r.revisions = r.revisions[1:]
		}
		r.gaps = r.findGaps([]sighting{{"pilot", wire.ReleaseMark{Name: r.Name, Number: c.seen}}}, wire.ReleaseReport{})
		if r.isComplete() == c.isStopped {
			t.Errorf("%s: the gaps are %v", name, r.gaps)
		}
	}
}

func TestMachineKeepsLostVersion(t *testing.T) { // R53
	for _, revisions := range []string{stableAndBeta, "v4 good site=north", stableAndBeta + ";v10 failed ring=beta"} {
		r, pilot := afterLoss(strings.Split(revisions, ";")...)
		if v := r.latest(); v.state == Failed {
			v.Number = 30
		}
		plan, err := r.planSync(Sync{Failed: true}, testNow)
		if err != nil || len(plan.deliveries) != 1 || strings.Contains(namesOf(plan.deliveries[0].machines), "pilot") || len(r.planDepartures(Sync{})) > 0 {
			t.Errorf("%s: the plan is %+v, %v", revisions, plan, err)
		}
		for _, m := range plan.concerned {
			if m.machine == pilot && (m.State != standing.Ahead || r.remedyFor(m) != "") {
				t.Errorf("%s: the pilot is %s, with the remedy %q", revisions, m.State, r.remedyFor(m))
			}
		}
	}
}

func TestOnlyNamedMachineLeavesLostVersion(t *testing.T) { // R53
	r, _ := afterLoss("v4 good role=kiosk", "v5 good role=kiosk")
	if _, err := r.ChooseRollback(nil); codeOf(err) != "usage" {
		t.Errorf("without a selection: %v", err)
	}
	if _, err := r.chooseAgain(Selection{Names: []string{"pilot"}}, false); codeOf(err) != CodeMissing {
		t.Errorf("--again: %v", err)
	}
	if rollback, err := r.ChooseRollback(&Selection{Names: []string{"pilot"}}); err != nil || rollback.To.Version != "v5" {
		t.Errorf("the rollback is %+v, %v", rollback.To, err)
	}
}

func TestGapOfAnotherRingDoesNotChangeFate(t *testing.T) {
	for ring, isConcerned := range map[string]bool{"ring=beta": false, "role=kiosk": true} {
		r := ringRelease("v1 good role=kiosk", "v2 good ring=beta", "v3 good ring=beta", "v4 failed "+ring)
		before := r.fateOf(r.Mark(), r.latest())
		r.gaps = []gap{{number: 2}}
		r.revision(3).Lost = []int64{2}
		if after := r.fateOf(r.Mark(), r.latest()); (after != before) != isConcerned {
			t.Errorf("%s: %s", ring, after)
		}
	}
}

func summaryOf(t *testing.T, r *Release) Summary {
	t.Helper()
	list, err := (&Book{releases: []*Release{r}, named: true}).List()
	if err != nil {
		t.Fatal(err)
	}
	return list[0]
}

func TestRestoreExcusesNoUnseenRevisionBeforeBackup(t *testing.T) { // R53
	r := ringRelease("v1 good role=kiosk")
	r.indexes = []indexDoc{r.indexWithoutGaps(header{Number: 20}, 10)}
	r.gaps = r.findGaps([]sighting{{"this computer", wire.ReleaseMark{Name: r.Name, Number: 5}}}, wire.ReleaseReport{})
	if r.isComplete() {
		t.Error("a colleague who knows the revision sees no gap")
	}
}

func TestLostBackCanBeRepeated(t *testing.T) { // R53
	for _, revisions := range []string{stableAndBeta, "v4 good role=kiosk;v5 good role=kiosk", stableAndBeta + ";v6 failed ring=beta"} {
		r, pilot := afterLoss(strings.Split(revisions, ";")...)
		pilot.report.Has[0].Version = "v4"
		rollback, err := r.ChooseRollback(&Selection{Selector: "ring=beta"})
		if err != nil || rollback.To.Version != "v4" || rollback.from != r.revision(2) {
			t.Errorf("%s: the rollback is %+v, %v", revisions, rollback.To, err)
		}
	}
}

func TestBareBackAfterFailureLeavesLostVersion(t *testing.T) { // R53
	for ring, want := range map[string]string{"role=kiosk": "", "site=north": "v4"} {
		r, _ := afterLoss("v4 good role=kiosk", "v10 failed "+ring)
		r.latest().Number = 30
		if got := summaryOf(t, r).BackTo; got != want {
			t.Errorf("%s goes back to %q", ring, got)
		}
	}
}

func TestMachineWithOnlyLostVersionIsListed(t *testing.T) {
	r, _ := afterLoss("v4 good site=north", "v5 good site=north")
	if sum := summaryOf(t, r); sum.Counts.Ahead != 1 || len(sum.Machines) != 3 || sum.Problem != nil {
		t.Errorf("the summary is %+v", sum)
	}
	if _, err := r.ChooseRollback(nil); err == nil || strings.Contains(fault.Of(err).Hint, "back till pilot") {
		t.Errorf("without a selection: %#v", err)
	}
	if _, err := r.ChooseRollback(&Selection{Names: []string{"pilot"}}); codeOf(err) != CodeMissing {
		t.Errorf("by name: %v", err)
	}
}

func TestReleaseThatOnlyMachinesHaveNeedsAttention(t *testing.T) {
	r, _ := afterLoss()
	if sum := summaryOf(t, r); sum.Problem == nil || len(sum.Machines) != 1 {
		t.Errorf("the summary is %+v", sum)
	}
}

func TestUnreportedEntryOfLostVersionCountsAsLost(t *testing.T) { // R53
	for reported, want := range map[int64]string{0: RemedyEach, 1: "", 9: RemedyEach} {
		r, pilot := afterLoss("v1 good ring=beta each")
		pilot.report.Has[0].Entry = reported
		if got := summaryOf(t, r).Machines[0].Remedy; got != want {
			t.Errorf("with the entry %d, the remedy is %q", reported, got)
		}
	}
}

func TestGapOfTeamWithoutRingsNeedsNewVersion(t *testing.T) { // R53
	r := ringRelease("v1 good role=kiosk old", "v2 good role=kiosk old")
	r.rings = false
	r.gaps = []gap{{number: 3}}
	if hint := fault.Of(r.checkComplete()).Hint; strings.Contains(hint, r.acceptGapStep().Command) {
		t.Fatalf("the hint is %q", hint)
	}
	_, err := (&Book{releases: []*Release{r}}).Sync(t.Context(), Sync{AcceptGap: true})
	if codeOf(err) != "team_not_upgraded" || r.isComplete() {
		t.Errorf("sync --accept-gap: %v", err)
	}
}
