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
		"this computer":           {3, 2, 3, "this computer"},
		"a machine":               {2, 3, 2, "kiosk"},
		"the plane":               {3, 3, 4, "the plane"},
		"a number from next year": {2, 2, historytest.Now.AddDate(1, 0, 0).UnixMilli(), ""},
	} {
		r := historytest.Plain("v1 good", "v2 good")
		historytest.AddMachine(r, "kiosk", 0).Report.Has = []wire.MachineRelease{{ReleaseMark: mark(c.atMachine)}}
		report := wire.ReleaseReport{Latest: []wire.ReleaseMark{mark(c.atPlane)}}
		r.Gaps = r.FindGaps(history.Sightings(map[string]int64{"till": c.remembered, "site": 9}, r.Machines, report, historytest.Now), report)
		if append(r.Gaps, history.Gap{})[0].KnownBy != c.want || (r.CheckComplete() == nil) != (c.want == "") {
			t.Errorf("%s: got %+v", name, r.Gaps)
		}
	}
}
