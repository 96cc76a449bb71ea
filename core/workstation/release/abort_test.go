package release

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestWhichMachineIsRolledBack(t *testing.T) { // R53
	claimed := func(_ *Release, o *wire.OrderRecord) { o.ClaimedAt = new(wire.Time) }
	for name, c := range map[string]struct {
		has    int64
		order  string
		change func(*Release, *wire.OrderRecord)
		want   bool
	}{
		"its order waits":               {1, "3 waiting", nil, false},
		"its order was cancelled":       {1, "3 cancelled", nil, false},
		"it never had an order":         {1, "", nil, false},
		"it has claimed its order":      {1, "3 claimed", claimed, true},
		"it has signed a result":        {1, "", func(r *Release, _ *wire.OrderRecord) { r.latest().signed = results{{Machine: "kiosk"}} }, true},
		"it has the bad version":        {3, "", nil, true},
		"a restore hides what it did":   {1, "3 cancelled", func(_ *Release, o *wire.OrderRecord) { o.Code = wire.OrderPlaneRestored }, true},
		"a retry hides what it did":     {1, "3 waiting", func(_ *Release, o *wire.OrderRecord) { o.ID += ".r1" }, true},
		"the plane lacks the batch":     {1, "", func(r *Release, _ *wire.OrderRecord) { r.latest().batch = nil }, true},
		"its order may be forgotten":    {1, "", func(r *Release, _ *wire.OrderRecord) { r.rights.now = testNow }, true},
		"its old order has expired":     {1, "3 expired", func(r *Release, _ *wire.OrderRecord) { r.rights.now = testNow }, false},
		"it began another bad version":  {1, "2 done", claimed, true},
		"it awaits another bad version": {1, "2 waiting", nil, true},
		"it missed another bad version": {1, "2 cancelled", nil, false},
		"it awaits another release":     {1, "2 waiting", func(_ *Release, o *wire.OrderRecord) { o.Release.Name = "site" }, false},
		"it lacks the good version":     {0, "3 waiting", nil, true},
		"it awaits the good version":    {0, "1 waiting", nil, false},
		"its good version is held":      {1, "3 waiting", func(r *Release, _ *wire.OrderRecord) { r.revision(1).vouchedBy = "gone" }, true},
	} {
		r := testRelease("v1 good", "v2 unproven", "v3 failed")
		r.rights.now = time.UnixMilli(4)
		m := r.addMachine("kiosk", c.has, c.order)
		var o *wire.OrderRecord
		if c.order != "" {
			o = &m.report.Orders[0]
			o.ID = o.Batch
		}
		if c.change != nil {
			c.change(r, o)
		}
		if got := r.needsRollback(m, r.latest(), r.revision(1)); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestWhenRollbackSparesMachines(t *testing.T) { // R53
	for _, c := range []struct {
		state, selector         string
		proved, forgotten, want bool
	}{
		{state: Good},
		{state: Unproven, want: true},
		{state: Unproven, selector: "ring=beta"},
		{state: Failed, selector: "ring=beta", want: true},
		{state: Failed, proved: true, want: true},
		{state: Undecided, want: true},
		{state: Undecided, proved: true},
		{state: Undecided, forgotten: true},
	} {
		r := ringRelease("v1 good role=kiosk", "v2 "+c.state+" role=kiosk")
		r.latest().proved = c.proved
		if c.forgotten {
			r.latest().batch = nil
		}
		if got := r.canAbort(Rollback{from: r.latest(), For: Selection{Selector: c.selector}}); got != c.want {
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
		r := ringRelease("v1 good role=kiosk", "v2 good role=kiosk", "v3 failed "+c.aborted, "v2 good role=kiosk,ring=beta")
		r.revision(3).verdict = &signedVerdict{doc: verdictDoc{State: Failed, Aborted: true}}
		r.latest().Aborts = 3
		var typed *Selection
		if c.selector != "" {
			typed = &Selection{Selector: c.selector}
		}
		rollback, err := r.ChooseRollback(typed)
		if err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
		if got := namesOf(r.machinesOf(rollback.For)); got != c.want || rollback.To.Version != "v1" || r.doubtSecondRollback(rollback) == "" {
			t.Errorf("%+v: %s return to %s, with the doubt %q", c, got, rollback.To.Version, r.doubtSecondRollback(rollback))
		}
	}
}

func TestRollbackOfPilotsAndTheirPromotionIsNoAbort(t *testing.T) { // R53
	for _, pilots := range []string{"ring=beta", "role=kiosk,site=north"} {
		r := ringRelease("v1 good role=kiosk", "v2 good "+pilots, "v2 failed role=kiosk promotion")
		rollback, err := r.ChooseRollback(&Selection{})
		if err != nil || r.canAbort(rollback) {
			t.Errorf("%s would keep v2: %v", pilots, err)
		}
	}
}
