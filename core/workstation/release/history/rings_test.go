package history_test

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestAcceptedGapCoversAllRevisionsAfterBackup(t *testing.T) { // R53
	for _, c := range []struct {
		accepted, seenLater int64
		complete            bool
	}{{30, 40, true}, {40, 30, true}, {30, 10, false}, {30, 60, false}, {10, 30, false}} {
		r := historytest.NewReleaseWithRings("v1 good role=kiosk", "v2 good role=kiosk", "v5 good role=kiosk")
		r.Revisions[1].Number = 20
		latest := r.Revisions[0]
		latest.Number = 50
		latest.PreviousNumber = 20
		latest.AcceptedLostNumbers = []int64{c.accepted}
		r.Gaps = []history.Gap{{RevisionNumber: c.accepted}, {RevisionNumber: c.seenLater}}
		if r.HasNoBlockingGap() != c.complete {
			t.Errorf("%+v: the open gaps are %v", c, r.BlockingGaps())
		}
	}
}

func TestOnlyWitnessRemembersLostRevision(t *testing.T) { // R53
	for name, c := range map[string]struct {
		accepted   []int64
		unreadable error
		want       int64
	}{"open": {want: 20}, "accepted": {accepted: []int64{20}, want: 30}, "job": {unreadable: history.ErrNoTeamKey, want: 30}} {
		r := historytest.NewReleaseWithRings("v1 good role=kiosk", "v3 good role=kiosk")
		latest := r.Revisions[0]
		latest.Number = 30
		latest.AcceptedLostNumbers = c.accepted
		latest.UnreadableErr = c.unreadable
		r.Gaps = []history.Gap{{RevisionNumber: 20}}
		if got := r.NextHighWaterMark(20); got != c.want {
			t.Errorf("%s: the computer remembers %d, want %d", name, got, c.want)
		}
	}
}

func TestPilotsEntriesStayInTheirRing(t *testing.T) { // R53
	r := historytest.NewReleaseWithRings("v4 good role=kiosk each", "v5 good ring=beta each", "v4 good site=north entries", "v5 good role=kiosk promotion")
	for _, c := range []struct {
		revision, hasEntry int64
		want               []int64
	}{{1, 0, []int64{3, 1}}, {1, 2, []int64{3, 2, 1}}, {2, 1, []int64{3, 2}}, {4, 0, []int64{3, 2, 1}}} {
		m := r.TeamMachines[0]
		m.Report.HasReleases = []wire.MachineRelease{{Name: r.Name, EachEntryNumber: c.hasEntry}}
		var got []int64
		for _, revision := range r.EntrySourceRevisions(r.Revision(c.revision), m) {
			got = append(got, revision.EntriesRevision)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%+v: got the sets %v", c, got)
		}
	}
}

func TestKeptVersionStaysOnMachinesOfItsAuthor(t *testing.T) { // R53
	r := historytest.NewReleaseWithRings("v4 good role=kiosk", "v5 good role=kiosk")
	r.LatestVersionChange().ReachLimitingAuthorKey = "job"
	historytest.SignLatestAsJob(r, historytest.LimitedKey("job", wire.SignerLimits{
		AllowedCommands:     [][]string{{"deploy"}},
		PublishableReleases: []string{"till"},
		OnMachineTags:       []string{wire.MachineTagFromAudience("another")},
	}))

	r.LatestVersionChange().Signer = "member"
	r.SetAndValidateBody(r.LatestVersionChange(), *r.LatestVersionChange().OpenedBody)
	if got := r.AssignableVersions().Assign(r.TeamMachines[0]).Target; got.Version != "v4" {
		t.Errorf("a machine outside --on should have %s", got.Version)
	}

	r.TeamMachines = nil
	if !slices.Contains(r.VersionsInForce(), r.Revision(1)) {
		t.Error("the version for later machines is not kept")
	}
}

func TestEntriesOfRingOutlastTheirVersion(t *testing.T) { // R53
	r := historytest.NewReleaseWithRings("v3 good role=kiosk each", "v4 good role=kiosk each", "v4 good site=north entries",
		"v5 good ring=beta each", "v6 good role=kiosk")
	r.LatestVersionChange().EntriesRevision = 4
	if got := slices.Sorted(maps.Keys(r.EntrySetsToKeep(r.Revisions[:1]))); !slices.Equal(got, []int64{2, 3, 4}) {
		t.Errorf("the sets %v stay", got)
	}
}

func TestWhichVersionsAreInForce(t *testing.T) { // R53
	const twice = "v1 good role=kiosk;v2 good role=kiosk"
	const twiceOld = "v1 good role=kiosk old;v2 good role=kiosk old"
	const emptyRing = "v1 good site=south;v2 good role=kiosk"
	firstFor := func(name string) func(*history.Release) {
		return func(r *history.Release) {
			r.SetAndValidateBody(r.Revision(1), history.Body{Work: r.Revision(1).OpenedBody.Work, Machines: history.Selection{Names: []string{name}}})
		}
	}

	for name, c := range map[string]struct {
		history string
		change  func(*history.Release)
		want    string
	}{
		"the latest of a ring":                 {twice, nil, "v2"},
		"a ring that a wider version covers":   {"v1 good role=kiosk,ring=beta;v2 good role=kiosk", nil, "v2"},
		"a ring that new machines can join":    {"v1 good ring=beta;v2 good role=kiosk", nil, "v2 v1"},
		"a named machine has a later version":  {twice, firstFor("pilot"), "v2"},
		"a named machine has no other version": {twice, firstFor("office"), "v2 v1"},
		"a named machine may come back":        {twice, firstFor("deleted"), "v2 v1"},
		"an undecided version replaces none":   {"v1 good role=kiosk;v2 undecided role=kiosk", nil, "v2 v1"},
		"an --only that was never good":        {"v1 good role=kiosk;v2 undecided ring=beta only", nil, "v2 v1"},
		"an --only that failed late":           {"v1 good role=kiosk;v2 failed ring=beta only", func(r *history.Release) { r.LatestVersionChange().CanariesSucceeded = true }, "v1"},
		"a job with --on after a member":       {twice, historytest.SignedByOtherMachinesJob(2), "v2 v1"},
		"the same in the old format":           {twiceOld, historytest.SignedByOtherMachinesJob(2), "v2 v1"},
		"a job with --on after itself":         {twice, historytest.SignedByOtherMachinesJob(1, 2), "v2"},
		"the old format names no ring":         {twiceOld, historytest.SignedByOtherMachinesJob(1, 2), "v2 v1"},
		"a job sees the same ring":             {twice, historytest.MakeBodiesUnreadable, "v2"},
		"a job sees two rings":                 {emptyRing, historytest.MakeBodiesUnreadable, "v2 v1"},
		"a damaged version without machines":   {emptyRing, func(r *history.Release) { r.Revision(1).UnreadableErr = errors.New("damaged") }, "v2"},
	} {
		r := historytest.NewReleaseWithRings(strings.Split(c.history, ";")...)
		if c.change != nil {
			c.change(r)
		}
		var got []string
		for _, v := range r.VersionsInForce() {
			got = append(got, v.Version)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %v, want %s", name, got, c.want)
		}
	}
}

func TestWhichChangeEndsEarlierVersions(t *testing.T) { // R53
	removed := historytest.NewReleaseWithRings("v1 good role=kiosk", "v2 good role=kiosk")
	removed.LatestVersionChange().Version = ""
	upgraded := historytest.NewReleaseWithRings("v1 good role=kiosk old", "v2 good ring=beta old", "v3 good ring=beta")
	if removed.OldestAssignableNumber() != 2 || upgraded.OldestAssignableNumber() != 2 {
		t.Errorf("a removal ends the versions before %d, and the old format those before %d", removed.OldestAssignableNumber(), upgraded.OldestAssignableNumber())
	}
}

func TestPilotDoesNotLackEarlierVersion(t *testing.T) { // R53
	r := historytest.NewReleaseWithRings(strings.Split(historytest.StableAndBeta, ";")...)
	if got := historytest.NamesOf(r.MachinesLacking(r.Revision(1), r.TeamMachines)); got != "stable office" {
		t.Errorf("a member finds %q", got)
	}
	historytest.MakeBodiesUnreadable(r)
	if got := historytest.NamesOf(r.MachinesLacking(r.Revision(1), r.TeamMachines)); got != "stable pilot office" {
		t.Errorf("a job, which cannot read the rings, finds %q", got)
	}
}
