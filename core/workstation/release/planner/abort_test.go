package planner

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestWhichMachineIsRolledBack(t *testing.T) { // R53
	claimed := func(_ *history.Release, o *wire.OrderRecord) { o.ClaimedAt = new(wire.Time) }
	for name, c := range map[string]struct {
		has    int64
		order  string
		change func(*history.Release, *wire.OrderRecord)
		want   bool
	}{
		"its order waits":          {1, "3 waiting", nil, false},
		"its order was cancelled":  {1, "3 cancelled", nil, false},
		"it never had an order":    {1, "", nil, false},
		"it has claimed its order": {1, "3 claimed", claimed, true},
		"it has signed a result": {1, "", func(r *history.Release, _ *wire.OrderRecord) {
			r.LatestVersionChange().SignedResults = history.Results{{Machine: "kiosk"}}
		}, true},
		"it has the bad version":        {3, "", nil, true},
		"a restore hides what it did":   {1, "3 cancelled", func(_ *history.Release, o *wire.OrderRecord) { o.Code = wire.OrderPlaneRestored }, true},
		"a retry hides what it did":     {1, "3 waiting", func(_ *history.Release, o *wire.OrderRecord) { o.ID += ".r1" }, true},
		"the plane lacks the batch":     {1, "", func(r *history.Release, _ *wire.OrderRecord) { r.LatestVersionChange().Batch = nil }, true},
		"its order may be forgotten":    {1, "", func(r *history.Release, _ *wire.OrderRecord) { r.Rights.Now = historytest.Now }, true},
		"its old order has expired":     {1, "3 expired", func(r *history.Release, _ *wire.OrderRecord) { r.Rights.Now = historytest.Now }, false},
		"it began another bad version":  {1, "2 done", claimed, true},
		"it awaits another bad version": {1, "2 waiting", nil, true},
		"it missed another bad version": {1, "2 cancelled", nil, false},
		"it awaits another release":     {1, "2 waiting", func(_ *history.Release, o *wire.OrderRecord) { o.Release.Name = "site" }, false},
		"it lacks the good version":     {0, "3 waiting", nil, true},
		"it awaits the good version":    {0, "1 waiting", nil, false},
		"its good version is held":      {1, "3 waiting", func(r *history.Release, _ *wire.OrderRecord) { r.Revision(1).GoodOnlyByVerdictOf = "gone" }, true},
	} {
		r := historytest.NewRelease("v1 good", "v2 unproven", "v3 failed")
		r.Rights.Now = time.UnixMilli(4)
		m := historytest.AddMachine(r, "kiosk", c.has, c.order)

		var o *wire.OrderRecord
		if c.order != "" {
			o = &m.Report.Orders[0]
			o.ID = o.Batch
		}

		if c.change != nil {
			c.change(r, o)
		}
		if got := needsRollback(r, m, r.LatestVersionChange(), r.Revision(1)); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestWhenRollbackSparesMachines(t *testing.T) { // R53
	for _, c := range []struct {
		state, selector         string
		proved, forgotten, want bool
	}{
		{state: history.Good},
		{state: history.Unproven, want: true},
		{state: history.Unproven, selector: "ring=beta"},
		{state: history.Failed, selector: "ring=beta", want: true},
		{state: history.Failed, proved: true, want: true},
		{state: history.Undecided, want: true},
		{state: history.Undecided, proved: true},
		{state: history.Undecided, forgotten: true},
	} {
		r := historytest.NewReleaseWithRings("v1 good role=kiosk", "v2 "+c.state+" role=kiosk")
		r.LatestVersionChange().CanariesSucceeded = c.proved
		if c.forgotten {
			r.LatestVersionChange().Batch = nil
		}
		if got := canRollBackByAborting(r, Rollback{From: r.LatestVersionChange(), Selection: history.Selection{LabelSelector: c.selector}}); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestRollbackAfterAbortConcernsTheAbortedRing(t *testing.T) { // R53
	for _, c := range []struct{ aborted, selector, want string }{
		{"role=kiosk", "", "stable pilot"},
		{"role=kiosk", "role=kiosk", "stable pilot"},
		{"role=kiosk", "site=north", "stable"},
		{"ring=beta", "", "pilot"},
	} {
		r := historytest.NewReleaseWithRings("v1 good role=kiosk", "v2 good role=kiosk", "v3 failed "+c.aborted, "v2 good role=kiosk,ring=beta")
		r.Revision(3).MemberVerdict = &history.SignedVerdict{Doc: history.VerdictDoc{State: history.Failed, AbortedByRollback: true}}
		r.LatestVersionChange().AbortsNumber = 3

		var typed *history.Selection
		if c.selector != "" {
			typed = &history.Selection{LabelSelector: c.selector}
		}

		rollback, err := ChooseRollback(r, typed)
		if err != nil {
			t.Fatalf("%+v: ChooseRollback failed: %v", c, err)
		}

		if got := historytest.NamesOf(r.MachinesOf(rollback.Selection)); got != c.want || rollback.To.Version != "v1" || secondRollbackWarning(r, rollback) == "" {
			t.Errorf("%+v: %s return to %s, with the doubt %q", c, got, rollback.To.Version, secondRollbackWarning(r, rollback))
		}
	}
}

func TestRollbackOfPilotsAndTheirPromotionIsNoAbort(t *testing.T) { // R53
	for _, pilots := range []string{"ring=beta", "role=kiosk,site=north"} {
		r := historytest.NewReleaseWithRings("v1 good role=kiosk", "v2 good "+pilots, "v2 failed role=kiosk promotion")
		rollback, err := ChooseRollback(r, &history.Selection{})
		if err != nil || canRollBackByAborting(r, rollback) {
			t.Errorf("%s would keep v2: %v", pilots, err)
		}
	}
}
