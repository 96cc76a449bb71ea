package planner

import (
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestMachineGetsLatestGoodVersionThatSelectsIt(t *testing.T) { // R53
	for revisions, want := range map[string]string{
		historytest.StableAndBeta:                                                     "v4 stable, v5 pilot",
		historytest.StableAndBeta + " only":                                           "v5 pilot",
		historytest.StableAndBeta + ";v6 good role=kiosk":                             "v6 stable pilot",
		historytest.StableAndBeta + ";v6 failed ring=beta only":                       "v4 stable, v5 pilot",
		historytest.StableAndBeta + ";v6 undecided ring=beta":                         "v4 stable, " + history.CodeUndecided,
		historytest.StableAndBeta + ";v5 failed role=kiosk promotion":                 "v4 stable, v5 pilot",
		historytest.StableAndBeta + ";v5 undecided role=kiosk promotion":              "v5 pilot, " + history.CodeUndecided,
		historytest.StableAndBeta + ";v7 good ring=beta;v5 good role=kiosk promotion": "v5 stable, v7 pilot",
		"v4 good role=kiosk;v5 cancelled ring=beta;v5 good role=kiosk promotion":      "v4 stable pilot",
		"v4 good role=kiosk old;v5 good ring=beta old;v6 good ring=beta":              "v6 pilot",
		"v4 good role=kiosk old;v5 good ring=beta":                                    "v4 stable, v5 pilot",
	} {
		plan, err := New(historytest.NewReleaseWithRings(strings.Split(revisions, ";")...), SyncRequest{}).PlanSync()
		var got []string
		for _, d := range plan.Deliveries {
			got = append(got, d.Version.Version+" "+historytest.NamesOf(d.Machines))
		}
		if err != nil {
			got = append(got, historytest.CodeOf(err))
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("%s: got %q", revisions, got)
		}
	}
}

func TestRollbackConcernsOneRing(t *testing.T) { // R53
	for _, c := range []struct{ later, selector, want string }{
		{"", "", "v4 pilot"},
		{";v6 good role=kiosk", "", "v4 stable pilot"},
		{";v6 good role=kiosk", "ring=beta", "v5 pilot"},
		{";v6 good role=kiosk", "site=north", "v4 stable"},
		{";v5 failed role=kiosk promotion", "", "v4 stable"},
		{";v5 good role=kiosk promotion", "", "v4 stable pilot"},
		{";v7 good ring=beta;v5 good role=kiosk promotion", "", "usage"},
		{";v7 good ring=beta;v5 good role=kiosk promotion", "site=north", "v4 stable"},
		{";v5 good role=kiosk promotion;v6 good role=kiosk", "", "v5 stable pilot"},
		{"", "role=kiosk", "usage"},
		{"", "site=north", wire.CodeNotFound},
	} {
		r := historytest.NewReleaseWithRings(strings.Split(historytest.StableAndBeta+c.later, ";")...)
		var typed *history.Selection
		if c.selector != "" {
			typed = &history.Selection{LabelSelector: c.selector}
		}

		rollback, err := ChooseRollback(r, typed)
		got := historytest.CodeOf(err)
		if err == nil {
			machines, _ := rollback.Selection.Select(r.TeamMachines)
			got = rollback.To.Version + " " + historytest.NamesOf(machines)
		}

		if got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestEachHiddenRevisionShows(t *testing.T) { // R53
	for hidden := int64(1); hidden <= 4; hidden++ {
		r := historytest.NewReleaseWithRings("v4 good role=kiosk", "v5 good ring=beta", "v4 good site=north entries",
			"v5 failed role=kiosk promotion", "v6 failed role=kiosk")
		r.Revisions = slices.DeleteFunc(r.Revisions, func(v *history.Revision) bool { return v.Number == hidden })

		complete := func() bool {
			r.Gaps = r.FindGaps(nil, wire.ReleaseReport{})
			return r.HasNoBlockingGap()
		}
		if complete() {
			t.Errorf("the loss of revision %d does not show", hidden)
		}

		r.Indexes = []history.IndexDoc{{Number: 5, KeptRevisions: []int64{hidden, 5}}}
		if complete() {
			t.Errorf("an index that keeps revision %d excuses its loss", hidden)
		}

		r.Indexes[0].KeptRevisions = []int64{5}
		if !complete() {
			t.Errorf("revision %d was removed on purpose, and is a gap", hidden)
		}

		r.Indexes = nil
		r.LatestVersionChange().AcceptedLostNumbers = []int64{hidden}
		if !complete() {
			t.Errorf("the confirmed loss of revision %d stops the release", hidden)
		}

		if _, err := ChooseRollback(r, nil); hidden > 1 && historytest.CodeOf(err) != history.CodeMissing {
			t.Errorf("the rollback steps over revision %d: %v", hidden, err)
		}
	}
}

func TestOnlyMemberTakesMachinesOutOfRelease(t *testing.T) { // R53
	job := historytest.Rights.CurrentKeys[1]
	for name, c := range map[string]struct {
		kind   string
		change func(*history.Release)
		leaves bool
	}{
		"a member":            {"only", func(*history.Release) {}, true},
		"a job without rings": {"old", func(r *history.Release) { historytest.SignLatestAsJob(r, job) }, false},
		"a narrowed member": {"only", func(r *history.Release) {
			historytest.SignLatestAsJob(r, job, teamlist.Key{Fingerprint: "job"})
		}, false},
		"an unsigned cancel": {"only", func(r *history.Release) {
			r.LatestVersionChange().VersionStatus = history.VersionStatus{State: history.Undecided, CanariesSucceeded: true}
		}, false},
	} {
		r := historytest.NewReleaseWithRings("v4 good role=kiosk old", "v5 good ring=beta "+c.kind)
		c.change(r)
		if r.AssignableVersions().Assign(r.TeamMachines[0]).Target != nil {
			t.Errorf("%s: the ended version is back", name)
		}
		r.TeamMachines[0].Report.HasReleases = []wire.MachineRelease{{ReleaseMark: r.Revision(1).Mark()}}
		if got := len(New(r, SyncRequest{}).MachinesToCrossCheck()) > 0; got != c.leaves {
			t.Errorf("%s: the machine leaves: %v", name, got)
		}
	}
}

func TestPromotionThatReachesNobodyIsRefused(t *testing.T) {
	r := historytest.NewReleaseWithRings("v4 good role=kiosk", "v5 good ring=beta", "hotfix good site=north")
	r.TeamMachines[1].Report.HasReleases = []wire.MachineRelease{{ReleaseMark: r.Revision(2).Mark()}}
	if _, err := ChoosePromotion(r, "v5", nil); historytest.CodeOf(err) != wire.OrderReplaced {
		t.Errorf(`ChoosePromotion(r, "v5", nil): got %v, want code wire.OrderReplaced`, err)
	}
}
