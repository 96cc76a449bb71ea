package release

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
)

// afterLoss returns a release whose machine "pilot" has the lost version v9. A member has accepted the loss up to 20.
func afterLoss(links ...string) (r *Release, pilot *machine) {
	r = ringRelease(links...)
	pilot = r.machineNamed("pilot")
	pilot.report.Has = []wire.MachineRelease{{ReleaseMark: wire.ReleaseMark{Name: r.Name, Version: "v9", Number: 9}}}
	r.indexes = []indexDoc{r.indexWithoutGaps(header{Number: 20}, 0)}
	return r, pilot
}

func TestAcceptedLossExcusesNoOtherLink(t *testing.T) { // R53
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
			r.versions = r.versions[1:]
		}
		r.gaps = r.findGaps([]sighting{{"pilot", wire.ReleaseMark{Name: r.Name, Number: c.seen}}}, wire.ReleaseReport{})
		if r.isComplete() == c.isStopped {
			t.Errorf("%s: the gaps are %v", name, r.gaps)
		}
	}
}

func TestMachineKeepsLostVersion(t *testing.T) { // R53
	for _, links := range []string{stableAndBeta, "v4 good site=north", stableAndBeta + ";v10 failed ring=beta"} {
		r, pilot := afterLoss(strings.Split(links, ";")...)
		if v := r.latest(); v.state == Failed {
			v.Number = 30
		}
		plan, err := r.planSync(Sync{Failed: true}, testNow)
		if err != nil || len(plan.deliveries) != 1 || strings.Contains(namesOf(plan.deliveries[0].machines), "pilot") || len(r.planDepartures(Sync{})) > 0 {
			t.Errorf("%s: the plan is %+v, %v", links, plan, err)
		}
		for _, m := range plan.concerned {
			if m.machine == pilot && (m.State != standing.Ahead || r.remedyFor(m) != "") {
				t.Errorf("%s: the pilot is %s, with the remedy %q", links, m.State, r.remedyFor(m))
			}
		}
	}
}

func TestOnlyNamedMachineLeavesLostVersion(t *testing.T) { // R53
	r, _ := afterLoss("v4 good role=kiosk", "v5 good role=kiosk")
	if _, err := r.PlanBack(nil); codeOf(err) != "usage" {
		t.Errorf("without a selection: %v", err)
	}
	if _, err := r.chooseAgain([]string{"pilot"}, false); codeOf(err) != CodeMissing {
		t.Errorf("--again: %v", err)
	}
	if way, err := r.PlanBack(&Selection{Names: []string{"pilot"}}); err != nil || way.To.Version != "v5" {
		t.Errorf("the way back is %+v, %v", way.To, err)
	}
}

func TestGapOfAnotherRingDoesNotChangeFate(t *testing.T) {
	for ring, isConcerned := range map[string]bool{"ring=beta": false, "role=kiosk": true} {
		r := ringRelease("v1 good role=kiosk", "v2 good ring=beta", "v3 good ring=beta", "v4 failed "+ring)
		before := r.fateOf(r.Mark(), r.latest())
		r.gaps = []gap{{number: 2}}
		r.version(3).Lost = []int64{2}
		if after := r.fateOf(r.Mark(), r.latest()); (after != before) != isConcerned {
			t.Errorf("%s: %s", ring, after)
		}
	}
}
