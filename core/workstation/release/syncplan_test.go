package release

import (
	"strings"
	"testing"
	"time"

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
