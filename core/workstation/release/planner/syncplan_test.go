package planner

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestSyncGivesEachMachineItsVersion(t *testing.T) { // R53
	for name, c := range map[string]struct {
		versions string
		has      int64
		order    string
		opts     SyncRequest
		want     string
		code     string
	}{
		"a new machine":                   {versions: "v1 good,v2 good", want: "2 catch-up: kiosk"},
		"one that is behind":              {versions: "v1 good,v2 good", has: 1, want: "2 catch-up: kiosk"},
		"one that is current":             {versions: "v1 good,v2 good", has: 2},
		"an order is on its way":          {versions: "v1 good", order: "1 waiting"},
		"the order has expired":           {versions: "v1 good", order: "1 expired", want: "1 catch-up: kiosk"},
		"the order has failed":            {versions: "v1 good", order: "1 refused"},
		"with --failed":                   {versions: "v1 good", order: "1 refused", opts: SyncRequest{RetryFailed: true}, want: "1 catch-up: kiosk"},
		"the latest version has failed":   {versions: "v1 good,v2 failed", want: "1 catch-up: kiosk"},
		"no version is good":              {versions: "v1 unproven"},
		"an unproven one has expired":     {versions: "v1 good,v2 unproven", has: 1, order: "2 expired", want: "2 round: kiosk"},
		"and is held":                     {versions: "v1 good,v2 unproven gone", order: "2 expired", want: "1 catch-up: kiosk", code: history.CodeHeld},
		"the publisher is gone":           {versions: "v1 good,v2 good gone", code: history.CodeHeld},
		"a stranger has a later version":  {versions: "v1 good,v2 unproven stranger", want: "1 catch-up: kiosk"},
		"the latest version is undecided": {versions: "v1 good,v2 undecided", code: history.CodeUndecided},
		"for other machines":              {versions: "v1 good", opts: SyncRequest{OnlyMachines: map[string]bool{"till-2": true}}},
		"a removal":                       {versions: "v1 good,- good", has: 1, want: "2 catch-up: kiosk"},
		"a removal of a waiting order":    {versions: "v1 good,- good", order: "1 waiting", want: "2 catch-up: kiosk"},
		"a removal on its way":            {versions: "v1 good,- good", has: 1, order: "2 waiting"},
		"a removal has failed":            {versions: "v1 good,- good", has: 1, order: "2 refused"},
		"a removal with --failed":         {versions: "v1 good,- good", has: 1, order: "2 refused", opts: SyncRequest{RetryFailed: true}, want: "2 catch-up: kiosk"},
		"a removal for other machines":    {versions: "v1 good,- good", has: 1, opts: SyncRequest{OnlyMachines: map[string]bool{}}},
		"--again after a failure":         {versions: "v1 good", order: "1 refused", opts: SyncRequest{ReinstallSelection: new(history.Selection)}, want: "1 catch-up: kiosk"},
		"an installed version is held":    {versions: "v1 good gone", has: 1, code: history.CodeHeld},
		"no version counts":               {versions: "v1 good stranger"},
	} {
		r := historytest.NewRelease(strings.Split(c.versions, ",")...)
		historytest.AddMachine(r, "kiosk", c.has, c.order)
		historytest.AddMachine(r, "outside", 0)
		historytest.AddMachine(r, "unused", 0).Report.Admission = &wire.ReleaseAdmission{Expired: true}
		plan, err := New(r, c.opts).PlanSync()

		var got []string
		for _, d := range plan.Deliveries {
			got = append(got, describeDelivery(d))
		}
		if strings.Join(got, ", ") != c.want || historytest.CodeOf(err) != c.code {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestOrdersForAdmissionsLastAndNeedNoCanary(t *testing.T) {
	r := historytest.NewRelease("v1 good")
	historytest.AddMachine(r, "spare", 0).Report.Admission = &wire.ReleaseAdmission{ExpiresAt: wire.Time{Time: historytest.Now.AddDate(0, 0, 20)}}
	for _, canaries := range []int{0, 1} {
		plan, err := New(r, SyncRequest{}).PlanSync()
		if err != nil {
			t.Fatal(err)
		}
		if got := plan.Deliveries[0].OrderBody; got.Pacing.Canary != canaries || got.Work.Lifetime <= 20*24*time.Hour {
			t.Errorf("for %s: the pacing %+v, and orders that last %s", historytest.NamesOf(r.TeamMachines), got.Pacing, got.Work.Lifetime)
		}
		historytest.AddMachine(r, "kiosk", 0)
	}
}

func TestWhenMachineRepeatsItsVersion(t *testing.T) { // R53
	again := SyncRequest{ReinstallSelection: new(history.Selection)}
	kept := SyncRequest{AdoptedVersions: map[int64]bool{1: true}}
	for name, c := range map[string]struct {
		newEntry, checkStopped, noCheck bool
		repeat                          string // the state of its last repeated order
		opts                            SyncRequest
		want                            string
	}{
		"nothing has changed":            {},
		"--failed without a failure":     {opts: SyncRequest{RetryFailed: true}},
		"--again":                        {opts: again, want: "install"},
		"a new entry":                    {newEntry: true, want: "install"},
		"the new entry is on its way":    {newEntry: true, repeat: wire.OrderWaiting},
		"the new entry has failed":       {newEntry: true, repeat: wire.OrderRefused},
		"--failed after a failed repair": {repeat: wire.OrderRefused, opts: SyncRequest{RetryFailed: true}, want: "install"},
		"a stopped check":                {checkStopped: true, want: "check"},
		"the check is on its way":        {checkStopped: true, repeat: wire.OrderWaiting},
		"the order for the check failed": {checkStopped: true, repeat: wire.OrderRefused},
		"a new author":                   {opts: kept, want: "check"},
		"a new author, and no check":     {opts: kept, noCheck: true},
	} {
		revisions := []string{"v1 good ring=beta each"}
		if c.newEntry {
			revisions = append(revisions, "v1 good ring=beta entries")
		}

		r := historytest.NewReleaseWithRings(revisions...)
		v := r.Revision(1)
		v.OpenedBody.Work.Phases = new(wire.OrderPhases)
		if !c.noCheck {
			v.OpenedBody.Work.Phases.Verify = new(wire.OrderScript)
		}

		m := r.MachineNamed("pilot")
		m.Report.HasReleases = []wire.MachineRelease{{ReleaseMark: v.Mark(), HealthCheckStopped: c.checkStopped}}
		if c.repeat != "" {
			m.Report.RepeatInstallOrders = []wire.OrderRecord{{State: c.repeat, Release: new(v.Mark())}}
		}

		plan, err := New(r, c.opts).PlanSync()
		got := strings.Repeat("missed", len(plan.MissedMachines))
		for _, d := range plan.Deliveries {
			got += map[wire.Exact]string{"deploy": "install", "false": "check"}[d.OrderBody.Work.Argv[0]]
		}
		if got != c.want || err != nil {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestRepairDoesNotWaitForWindowOfUpdate(t *testing.T) { // R53
	const repairsFirst, onlyUpdates = "1 catch-up: pilot, 2 catch-up: pilot", "2 catch-up: pilot"
	for name, c := range map[string]struct {
		change func(*history.Release, *history.Machine, *SyncRequest)
		want   string
	}{
		"the update waits": {func(*history.Release, *history.Machine, *SyncRequest) {}, repairsFirst},
		"it does not wait": {func(_ *history.Release, m *history.Machine, _ *SyncRequest) {
			delete(m.Labels, releasestate.WindowLabel)
		}, onlyUpdates},
		"--window":               {func(_ *history.Release, _ *history.Machine, s *SyncRequest) { s.ReinstallTiming.DailyWindowSet = true }, onlyUpdates},
		"nothing needs a repair": {func(_ *history.Release, _ *history.Machine, s *SyncRequest) { s.ReinstallSelection = nil }, onlyUpdates},
		"it has left its ring":   {func(_ *history.Release, m *history.Machine, _ *SyncRequest) { delete(m.Labels, "ring") }, onlyUpdates},
		"its version has failed": {func(r *history.Release, _ *history.Machine, _ *SyncRequest) { r.Revision(1).State = history.Failed }, onlyUpdates},
		"its version is held": {func(r *history.Release, _ *history.Machine, _ *SyncRequest) {
			r.Revision(1).GoodOnlyByVerdictOf = "gone"
		}, onlyUpdates},
	} {
		r := historytest.NewReleaseWithRings("v1 good ring=beta", "v2 good role=kiosk")
		m := r.MachineNamed("pilot")
		m.Labels[releasestate.WindowLabel] = "sun"
		m.Report.HasReleases = []wire.MachineRelease{{ReleaseMark: r.Revision(1).Mark()}}
		opts := SyncRequest{ReinstallSelection: new(history.Selection), OnlyMachines: map[string]bool{m.ID: true}}
		c.change(r, m, &opts)

		plan, err := New(r, opts).PlanSync()
		var got []string
		for _, d := range plan.Deliveries {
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
		opts           SyncRequest
		forgotten      bool
		want           bool
	}{
		"unproven":                    {version: "v1 unproven", want: true},
		"for other machines":          {version: "v1 unproven", opts: SyncRequest{OnlyMachines: map[string]bool{}}},
		"an expired order is renewed": {version: "v1 unproven", order: "1 expired"},
		"the plane lacks its batch":   {version: "v1 unproven", order: "1 expired", forgotten: true, want: true},
		"good":                        {version: "v1 good", order: "1 waiting"},
	} {
		r := historytest.NewRelease(c.version)
		historytest.AddMachine(r, "kiosk", 0, c.order)
		if c.forgotten {
			r.LatestVersionChange().Batch = nil
		}
		if plan, _ := New(r, c.opts).PlanSync(); plan.NoGoodVersion != c.want {
			t.Errorf("%s: got %v", name, plan.NoGoodVersion)
		}
	}
}
