package release

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
)

func TestSyncGivesEachMachineItsVersion(t *testing.T) { // R53
	for name, c := range map[string]struct {
		versions string
		has      int64
		order    string
		opts     Sync
		want     string
		code     string
	}{
		"a new machine":                   {versions: "v1 good,v2 good", want: "2 catch-up: kiosk"},
		"one that is behind":              {versions: "v1 good,v2 good", has: 1, want: "2 catch-up: kiosk"},
		"one that is current":             {versions: "v1 good,v2 good", has: 2},
		"an order is on its way":          {versions: "v1 good", order: "1 waiting"},
		"the order has expired":           {versions: "v1 good", order: "1 expired", want: "1 catch-up: kiosk"},
		"the order has failed":            {versions: "v1 good", order: "1 refused"},
		"with --failed":                   {versions: "v1 good", order: "1 refused", opts: Sync{Failed: true}, want: "1 catch-up: kiosk"},
		"the latest version has failed":   {versions: "v1 good,v2 failed", want: "1 catch-up: kiosk"},
		"no version is good":              {versions: "v1 unproven"},
		"an unproven one has expired":     {versions: "v1 good,v2 unproven", has: 1, order: "2 expired", want: "2 round: kiosk"},
		"and is held":                     {versions: "v1 good,v2 unproven gone", order: "2 expired", want: "1 catch-up: kiosk", code: CodeHeld},
		"the publisher is gone":           {versions: "v1 good,v2 good gone", code: CodeHeld},
		"a stranger has a later version":  {versions: "v1 good,v2 unproven stranger", want: "1 catch-up: kiosk"},
		"the latest version is undecided": {versions: "v1 good,v2 undecided", code: CodeUndecided},
		"for other machines":              {versions: "v1 good", opts: Sync{Only: map[string]bool{"till-2": true}}},
		"a removal":                       {versions: "v1 good,- good", has: 1, want: "2 catch-up: kiosk"},
		"a removal of a waiting order":    {versions: "v1 good,- good", order: "1 waiting", want: "2 catch-up: kiosk"},
		"a removal on its way":            {versions: "v1 good,- good", has: 1, order: "2 waiting"},
		"a removal has failed":            {versions: "v1 good,- good", has: 1, order: "2 refused"},
		"a removal with --failed":         {versions: "v1 good,- good", has: 1, order: "2 refused", opts: Sync{Failed: true}, want: "2 catch-up: kiosk"},
		"a removal for other machines":    {versions: "v1 good,- good", has: 1, opts: Sync{Only: map[string]bool{}}},
		"--again after a failure":         {versions: "v1 good", order: "1 refused", opts: Sync{Again: new(Selection)}, want: "1 catch-up: kiosk"},
		"an installed version is held":    {versions: "v1 good gone", has: 1, code: CodeHeld},
		"no version counts":               {versions: "v1 good stranger"},
	} {
		r := testRelease(strings.Split(c.versions, ",")...)
		r.addMachine("kiosk", c.has, c.order)
		r.addMachine("outside", 0)
		r.addMachine("unused", 0).report.Admission = &wire.ReleaseAdmission{Expired: true}
		plan, err := r.planSync(c.opts, testNow)
		var got []string
		for _, d := range plan.deliveries {
			got = append(got, describeDelivery(d))
		}
		if strings.Join(got, ", ") != c.want || codeOf(err) != c.code {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestOrdersForAdmissionsLastAndNeedNoCanary(t *testing.T) {
	r := testRelease("v1 good")
	r.addMachine("spare", 0).report.Admission = &wire.ReleaseAdmission{ExpiresAt: wire.Time{Time: testNow.AddDate(0, 0, 20)}}
	for _, canaries := range []int{0, 1} {
		plan, err := r.planSync(Sync{}, testNow)
		if err != nil {
			t.Fatal(err)
		}
		if got := plan.deliveries[0].body; got.Pacing.Canary != canaries || got.Work.Life <= 20*24*time.Hour {
			t.Errorf("for %s: the pacing %+v, and orders that last %s", namesOf(r.machines), got.Pacing, got.Work.Life)
		}
		r.addMachine("kiosk", 0)
	}
}

func TestWhenMachineRepeatsItsVersion(t *testing.T) { // R53
	again := Sync{Again: new(Selection)}
	kept := Sync{kept: map[int64]bool{1: true}}
	for name, c := range map[string]struct {
		newEntry, checkStopped, noCheck, oldAgent bool
		repeat                                    string // the state of its last repeated order
		opts                                      Sync
		want                                      string
	}{
		"nothing has changed":            {},
		"--failed without a failure":     {opts: Sync{Failed: true}},
		"--again":                        {opts: again, want: "install"},
		"--again on an old agent":        {opts: again, oldAgent: true, want: "missed"},
		"a new entry":                    {newEntry: true, want: "install"},
		"the new entry is on its way":    {newEntry: true, repeat: wire.OrderWaiting},
		"the new entry has failed":       {newEntry: true, repeat: wire.OrderRefused},
		"--failed after a failed repair": {repeat: wire.OrderRefused, opts: Sync{Failed: true}, want: "install"},
		"a stopped check":                {checkStopped: true, want: "check"},
		"the check is on its way":        {checkStopped: true, repeat: wire.OrderWaiting},
		"the order for the check failed": {checkStopped: true, repeat: wire.OrderRefused},
		"a new author":                   {opts: kept, want: "check"},
		"a new author, and no check":     {opts: kept, noCheck: true},
		"a new author, and an old agent": {opts: kept, oldAgent: true},
	} {
		history := []string{"v1 good ring=beta each"}
		if c.newEntry {
			history = append(history, "v1 good ring=beta entries")
		}
		r := ringRelease(history...)
		v := r.revision(1)
		v.body.Work.Phases = new(wire.OrderPhases)
		if !c.noCheck {
			v.body.Work.Phases.Verify = new(wire.OrderScript)
		}
		m := r.machineNamed("pilot")
		m.report.Rings = !c.oldAgent
		m.report.Has = []wire.MachineRelease{{ReleaseMark: v.Mark(), CheckStopped: c.checkStopped}}
		if c.repeat != "" {
			m.report.Repeats = []wire.OrderRecord{{State: c.repeat, Release: new(v.Mark())}}
		}
		plan, err := r.planSync(c.opts, testNow)
		got := strings.Repeat("missed", len(plan.missed))
		for _, d := range plan.deliveries {
			got += map[wire.Exact]string{"deploy": "install", "false": "check"}[d.body.Work.Argv[0]]
		}
		if got != c.want || err != nil {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestRepairDoesNotWaitForWindowOfUpdate(t *testing.T) { // R53
	const repairsFirst, onlyUpdates = "1 catch-up: pilot, 2 catch-up: pilot", "2 catch-up: pilot"
	for name, c := range map[string]struct {
		change func(*Release, *machine, *Sync)
		want   string
	}{
		"the update waits":       {func(*Release, *machine, *Sync) {}, repairsFirst},
		"it does not wait":       {func(_ *Release, m *machine, _ *Sync) { delete(m.Labels, standing.WindowLabel) }, onlyUpdates},
		"--window":               {func(_ *Release, _ *machine, s *Sync) { s.Window.DailySet = true }, onlyUpdates},
		"nothing needs a repair": {func(_ *Release, _ *machine, s *Sync) { s.Again = nil }, onlyUpdates},
		"an old agent":           {func(_ *Release, m *machine, _ *Sync) { m.report.Rings = false }, onlyUpdates},
		"it has left its ring":   {func(_ *Release, m *machine, _ *Sync) { delete(m.Labels, "ring") }, onlyUpdates},
		"its version has failed": {func(r *Release, _ *machine, _ *Sync) { r.revision(1).state = Failed }, onlyUpdates},
		"its version is held":    {func(r *Release, _ *machine, _ *Sync) { r.revision(1).vouchedBy = "gone" }, onlyUpdates},
	} {
		r := ringRelease("v1 good ring=beta", "v2 good role=kiosk")
		m := r.machineNamed("pilot")
		m.Labels[standing.WindowLabel] = "sun"
		m.report.Rings = true
		m.report.Has = []wire.MachineRelease{{ReleaseMark: r.revision(1).Mark()}}
		opts := Sync{Again: new(Selection), Only: map[string]bool{m.ID: true}}
		c.change(r, m, &opts)
		plan, err := r.planSync(opts, testNow)
		var got []string
		for _, d := range plan.deliveries {
			got = append(got, describeDelivery(d))
		}
		if strings.Join(got, ", ") != c.want || err != nil {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestSyncSaysWhenNoVersionIsGood(t *testing.T) {
	for name, c := range map[string]struct {
		version, order string
		opts           Sync
		forgotten      bool
		want           bool
	}{
		"unproven":                    {version: "v1 unproven", want: true},
		"for other machines":          {version: "v1 unproven", opts: Sync{Only: map[string]bool{}}},
		"an expired order is renewed": {version: "v1 unproven", order: "1 expired"},
		"the plane lacks its batch":   {version: "v1 unproven", order: "1 expired", forgotten: true, want: true},
		"good":                        {version: "v1 good", order: "1 waiting"},
	} {
		r := testRelease(c.version)
		r.addMachine("kiosk", 0, c.order)
		if c.forgotten {
			r.latest().batch = nil
		}
		if plan, _ := r.planSync(c.opts, testNow); plan.noGood != c.want {
			t.Errorf("%s: got %v", name, plan.noGood)
		}
	}
}
