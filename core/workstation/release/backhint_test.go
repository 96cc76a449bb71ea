package release

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// installedRelease is ringRelease after each machine has installed its version. The check fails on the machines in "unhealthy".
func installedRelease(revisions, unhealthy string) *Release {
	r := ringRelease(strings.Split(revisions, ";")...)
	for _, m := range r.machines {
		if v := r.candidates().assign(m).target; v != nil {
			m.report.Has = []wire.MachineRelease{{ReleaseMark: v.Mark(), Unhealthy: strings.Contains(unhealthy, m.Name)}}
		}
	}
	return r
}

func TestBackDoesNotGuessBetweenTwoVersions(t *testing.T) { // R53
	const promotedLast = stableAndBeta + ";v7 good ring=beta;v5 good role=kiosk promotion"
	const pilotedLast = "v3 good role=kiosk;" + stableAndBeta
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
		{stableAndBeta, "stable", []string{beta}}, // v4 has no rollback
		{stableAndBeta + ";v7 good ring=beta;v8 failed ring=beta;v5 good role=kiosk promotion", "pilot", []string{beta, stable}},
		{stableAndBeta + ";v7 good ring=beta;v8 unproven ring=beta;v5 good role=kiosk promotion", "pilot", []string{stable}},
	} {
		_, err := installedRelease(c.revisions, c.unhealthy).ChooseRollback(nil)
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
		stableAndBeta + ";v7 good ring=beta;v5 good role=kiosk promotion": "v5: till -l ring=beta",
		stableAndBeta + ";v5 good site=north promotion":                   "v4: till --all",
		"v3 good role=kiosk;v4 good role=kiosk;v5 failed ring=beta":       "v3: till -l role=kiosk",
		"v4 good role=kiosk": "",
	} {
		var sum Summary
		if err := installedRelease(revisions, "pilot").summarize(&sum); err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, m := range sum.Machines {
			if m.Back != nil {
				got += m.Back.To + ": " + strings.Join(m.Back.Args, " ")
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
		p, err := installedRelease("v4 good role=kiosk;v5 good site=north", c.unhealthy).ChoosePromotion("v5", nil)
		if codeOf(err) != c.code || len(p.warnings) != c.warnings {
			t.Errorf("%+v: got %q, %v", c, p.warnings, err)
		}
	}
}

func TestFailedRepairDoesNotHideFailingCheck(t *testing.T) { // R53
	r := installedRelease(stableAndBeta, "pilot")
	r.machines[1].report.Repeats = []wire.OrderRecord{{State: wire.OrderDone, Exit: new(1), Release: new(r.Mark())}}
	if _, err := r.ChoosePromotion("v5", nil); codeOf(err) != "version_not_good" {
		t.Errorf("the promotion gets %v", err)
	}
	var sum Summary
	if err := r.summarize(&sum); err != nil || sum.Counts.Failed != 1 || sum.Machines[1].Back == nil {
		t.Errorf("want a failed machine with a rollback, got %+v, %v", sum.Machines, err)
	}
}
