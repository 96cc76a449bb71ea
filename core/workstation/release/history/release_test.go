package history_test

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestDepotCannotGoBackUnnoticed(t *testing.T) { // R53
	mark := func(number int64) wire.ReleaseMark { return wire.ReleaseMark{Name: "till", Number: number} }
	for name, c := range map[string]struct {
		remembered, atMachine, atPlane int64
		want                           string
	}{
		"nobody knows more":       {2, 1, 2, ""},
		"this workstation":        {3, 2, 3, "this workstation"},
		"a machine":               {2, 3, 2, "kiosk"},
		"the plane":               {3, 3, 4, "the plane"},
		"a number from next year": {2, 2, historytest.Now.AddDate(1, 0, 0).UnixMilli(), ""},
	} {
		r := historytest.NewRelease("v1 good", "v2 good")
		historytest.AddMachine(r, "kiosk", 0).Report.HasReleases = []wire.MachineRelease{{ReleaseMark: mark(c.atMachine)}}
		report := wire.ReleaseReport{Latest: []wire.ReleaseMark{mark(c.atPlane)}}
		r.Gaps = r.FindGaps(history.VersionMentions(map[string]int64{"till": c.remembered, "site": 9}, r.TeamMachines, report, historytest.Now), report)
		if append(r.Gaps, history.Gap{})[0].MentionedBy != c.want || (r.CheckNoBlockingGap() == nil) != (c.want == "") {
			t.Errorf("%s: got %+v", name, r.Gaps)
		}
	}
}

func TestWhenReleaseExists(t *testing.T) { // R53
	question := func(r *history.Release) bool { return r.CheckExists() == nil }
	ask(t, "v1 good role=kiosk", question, map[string]row{
		"a version":      want("true"),
		"none":           want("false", func(r *history.Release) { r.Revisions = nil }),
		"a removal":      want("false", removal(1)),
		"a gap after it": want("true", removal(1), gap(2)),
	})
}

func TestNarrowedKeyRemovesNoRelease(t *testing.T) { // R53
	question := func(r *history.Release) []int64 {
		r.DropForgedRemovals()
		return numbers(r.Revisions)
	}
	ask(t, "v1 good role=kiosk;v2 good role=kiosk", question, map[string]row{
		"its removal":         want("[1]", removal(2), signedBy(2, "demoted")),
		"its version":         want("[2 1]", signedBy(2, "demoted")),
		"a completed removal": want("[2 1]", removal(1), signedBy(1, "demoted")),
		"a member's removal":  want("[2 1]", removal(2)),
	})
}

func TestRevisionOfOrder(t *testing.T) { // R53
	question := func(r *history.Release) int64 { return historytest.NumberOf(r.RevisionOf(stable(r).Report.Orders[0])) }
	ask(t, "v1 good ring=beta;v1 good role=kiosk promotion", question, map[string]row{
		"a version":     want("1", ordered(1)),
		"its promotion": want("2", ordered(2)),
		"a damaged one": want("0", ordered(2), damaged(2)),
		"another mark":  want("0", ordered(2, ofOtherRelease)),
	})
}

func TestKindsOfRollback(t *testing.T) { // R53
	question := func(r *history.Release) []bool {
		return []bool{r.LatestVersionChange().IsRollback(), r.LatestVersionChange().IsAbortingRollbackTo(r.Revision(1))}
	}
	ask(t, "v1 good role=kiosk;v2 good role=kiosk;v1 good role=kiosk", question, map[string]row{
		"a publication":           want("[false false]"),
		"a marked rollback":       want("[true false]", edit(3, func(v *history.Revision) { v.MarkedAsRollback = true })),
		"one of an older program": want("[true false]", edit(3, func(v *history.Revision) { v.TakesBackNumber = 2 })),
		"an abort":                want("[true true]", edit(3, func(v *history.Revision) { v.AbortsNumber = 2 })),
		"a failed one":            want("[true false]", edit(3, func(v *history.Revision) { v.AbortsNumber = 2 }), state(3, history.Failed)),
		"to another version":      want("[true false]", edit(3, func(v *history.Revision) { v.AbortsNumber, v.Version = 2, "v0" })),
	})
}

func TestPromotionNeedsItsVersion(t *testing.T) { // R53
	question := func(r *history.Release) bool {
		r.SetAndValidateBody(r.LatestVersionChange(), *r.LatestVersionChange().OpenedBody)
		return r.LatestVersionChange().UnreadableErr == nil
	}
	ask(t, "v1 good ring=beta;v1 good role=kiosk promotion", question, map[string]row{
		"it has it":           want("true"),
		"it is lost":          want("false", edit(2, func(v *history.Revision) { v.PromotedVersion = nil })),
		"it is damaged":       want("false", damaged(1)),
		"it has another name": want("false", edit(2, func(v *history.Revision) { v.Version = "v9" })),
		"a bad selector":      want("false", edit(2, func(v *history.Revision) { v.OpenedBody.Machines.LabelSelector = "((" })),
	})
}

func TestMachinesThatLackVersion(t *testing.T) { // R53
	question := func(r *history.Release) string {
		return historytest.NamesOf(r.MachinesLacking(r.LatestVersionChange(), r.MachinesOf(history.Selection{Except: []string{"pilot", "office"}})))
	}
	ask(t, "v1 good role=kiosk", question, map[string]row{
		"a new one":       want("stable", reports(func(m *wire.ReleaseMachine) { m.Admission = new(wire.ReleaseAdmission) })),
		"it has it":       want("", has(1)),
		"it has an order": want("", ordered(1)),
		"it was replaced": want("", labelled("replaced-by", "new")),
		"it never joins":  want("", reports(func(m *wire.ReleaseMachine) { m.Admission = &wire.ReleaseAdmission{Expired: true} })),
	})
}

func TestNamesOfObjects(t *testing.T) {
	for name, valid := range map[string]bool{
		"releases/till/version.7.a.b":                    true,
		"till/version.7.a.b":                             false,
		"releases/TILL/version.7.a.b":                    false,
		"releases/till/version.7":                        false,
		"releases/till/version.0.a.b":                    false,
		"releases/till/version.99999999999999999999.a.b": false,
	} {
		if _, got := history.ParseObject(name); got != valid {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestWhichEntriesHaveMachine(t *testing.T) {
	r := historytest.NewReleaseWithRings()
	stable(r).Labels["spare"] = ""
	for name, exists := range map[string]bool{"stable": true, "site=north": true, "spare=": true, "spare": false, "site=south": false, "rack=": false} {
		if r.HasMachineForEntry(name) != exists {
			t.Errorf("%s: want %v", name, exists)
		}
	}
}
