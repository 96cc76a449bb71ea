package release

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// ringRelease returns the release "till" of an upgraded team, with the new machines "stable", "pilot" and "office". Each
// revision is "NAME STATE SELECTOR [only|old|promotion|entries|each]", the earliest first and with the number 1.
func ringRelease(revisions ...string) *Release {
	r := &Release{Name: "till", rights: testRights, rings: true, planeHasRings: true}
	for i, text := range revisions {
		words := append(strings.Fields(text), "")
		kind := words[3]
		doc := versionDoc{header: header{Release: r.Name, Number: int64(i + 1)}, Version: words[0], Rings: kind != "old", Previous: int64(i), Scope: []byte(words[2])}
		doc.Only, doc.NewEntries = kind == "only", kind == "entries"
		if kind == "promotion" {
			doc.Promotes = r.lastNamed(doc.Version).Number
		}
		if kind == "entries" || kind == "each" {
			doc.Entries = doc.Number
		}
		r.addRevision(signedDoc[versionDoc]{doc, "member"})
		v := r.revisions[0]
		v.base = r.revision(v.Promotes)
		v.judgement = judgement{state: words[1], batch: &wire.Batch{ID: v.batchID()}}
		r.setBody(v, body{Work: orderspec.Work{Argv: []wire.Exact{"deploy"}}, Machines: Selection{Selector: words[2]}})
	}
	r.judgePromotions()
	r.addMachine("stable", 0).Labels = map[string]string{"role": "kiosk", "site": "north"}
	r.addMachine("pilot", 0).Labels = map[string]string{"role": "kiosk", "ring": "beta"}
	r.addMachine("office", 0).Labels = map[string]string{"site": "north"}
	return r
}

const stableAndBeta = "v4 good role=kiosk;v5 good ring=beta"

func TestMachineGetsLatestGoodVersionThatSelectsIt(t *testing.T) { // R53
	for revisions, want := range map[string]string{
		stableAndBeta:                                                            "v4 stable, v5 pilot",
		stableAndBeta + " only":                                                  "v5 pilot",
		stableAndBeta + ";v6 good role=kiosk":                                    "v6 stable pilot",
		stableAndBeta + ";v6 failed ring=beta only":                              "v4 stable, v5 pilot",
		stableAndBeta + ";v6 undecided ring=beta":                                "v4 stable, " + CodeUndecided,
		stableAndBeta + ";v5 failed role=kiosk promotion":                        "v4 stable, v5 pilot",
		stableAndBeta + ";v5 undecided role=kiosk promotion":                     "v5 pilot, " + CodeUndecided,
		stableAndBeta + ";v7 good ring=beta;v5 good role=kiosk promotion":        "v5 stable, v7 pilot",
		"v4 good role=kiosk;v5 cancelled ring=beta;v5 good role=kiosk promotion": "v4 stable pilot",
		"v4 good role=kiosk old;v5 good ring=beta old;v6 good ring=beta":         "v6 pilot",
		"v4 good role=kiosk old;v5 good ring=beta":                               "v4 stable, v5 pilot",
	} {
		plan, err := ringRelease(strings.Split(revisions, ";")...).planSync(Sync{}, testNow)
		var got []string
		for _, d := range plan.deliveries {
			got = append(got, d.version.Version+" "+namesOf(d.machines))
		}
		if err != nil {
			got = append(got, codeOf(err))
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
		r := ringRelease(strings.Split(stableAndBeta+c.later, ";")...)
		var typed *Selection
		if c.selector != "" {
			typed = &Selection{Selector: c.selector}
		}
		rollback, err := r.ChooseRollback(typed)
		got := codeOf(err)
		if err == nil {
			machines, _ := rollback.For.choose(r.machines)
			got = rollback.To.Version + " " + namesOf(machines)
		}
		if got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestEachHiddenRevisionShows(t *testing.T) { // R53
	for hidden := int64(1); hidden <= 4; hidden++ {
		r := ringRelease("v4 good role=kiosk", "v5 good ring=beta", "v4 good site=north entries", "v5 failed role=kiosk promotion", "v6 failed role=kiosk")
		r.revisions = slices.DeleteFunc(r.revisions, func(v *Revision) bool { return v.Number == hidden })
		complete := func() bool {
			r.gaps = r.findGaps(nil, wire.ReleaseReport{})
			return r.isComplete()
		}
		if complete() {
			t.Errorf("the loss of revision %d does not show", hidden)
		}
		r.indexes = []indexDoc{{header: header{Number: 5}, Kept: []int64{hidden, 5}}}
		if complete() {
			t.Errorf("an index that keeps revision %d excuses its loss", hidden)
		}
		r.indexes[0].Kept = []int64{5}
		if !complete() {
			t.Errorf("revision %d was removed on purpose, and is a gap", hidden)
		}
		r.indexes = nil
		r.latest().Lost = []int64{hidden}
		if !complete() {
			t.Errorf("the confirmed loss of revision %d stops the release", hidden)
		}
		if _, err := r.ChooseRollback(nil); hidden > 1 && codeOf(err) != CodeMissing {
			t.Errorf("the rollback steps over revision %d: %v", hidden, err)
		}
	}
}

func TestAcceptedGapCoversAllRevisionsAfterBackup(t *testing.T) { // R53
	for _, c := range []struct {
		accepted, seenLater int64
		complete            bool
	}{{30, 40, true}, {40, 30, true}, {30, 10, false}, {30, 60, false}, {10, 30, false}} {
		r := ringRelease("v1 good role=kiosk", "v2 good role=kiosk", "v5 good role=kiosk")
		r.revisions[1].Number = 20
		latest := r.revisions[0]
		latest.Number = 50
		latest.Previous = 20
		latest.Lost = []int64{c.accepted}
		r.gaps = []gap{{number: c.accepted}, {number: c.seenLater}}
		if r.isComplete() != c.complete {
			t.Errorf("%+v: the open gaps are %v", c, r.openGaps())
		}
	}
}

func TestOnlyWitnessRemembersLostRevision(t *testing.T) { // R53
	for name, c := range map[string]struct {
		accepted   []int64
		unreadable error
		want       int64
	}{"open": {want: 20}, "accepted": {accepted: []int64{20}, want: 30}, "job": {unreadable: errNoTeamKey, want: 30}} {
		r := ringRelease("v1 good role=kiosk", "v3 good role=kiosk")
		latest := r.revisions[0]
		latest.Number = 30
		latest.Lost = c.accepted
		latest.unreadable = c.unreadable
		r.gaps = []gap{{number: 20}}
		if got := r.numberToRemember(20); got != c.want {
			t.Errorf("%s: the computer remembers %d, want %d", name, got, c.want)
		}
	}
}

func TestPilotsEntriesStayInTheirRing(t *testing.T) { // R53
	r := ringRelease("v4 good role=kiosk each", "v5 good ring=beta each", "v4 good site=north entries", "v5 good role=kiosk promotion")
	for _, c := range []struct {
		revision, hasEntry int64
		want               []int64
	}{{1, 0, []int64{3, 1}}, {1, 2, []int64{3, 2, 1}}, {2, 1, []int64{3, 2}}, {4, 0, []int64{3, 2, 1}}} {
		m := r.machines[0]
		m.report.Has = []wire.MachineRelease{{ReleaseMark: wire.ReleaseMark{Name: r.Name}, Entry: c.hasEntry}}
		var got []int64
		for _, revision := range r.setsFor(r.revision(c.revision), m) {
			got = append(got, revision.Entries)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%+v: got the sets %v", c, got)
		}
	}
}

// withKey adds rights to the key "job", which has signed the latest revision.
func (r *Release) withKey(now teamlist.Key, before ...teamlist.Key) {
	r.rights = newRights([]teamlist.Key{testRights.keys[0], now}, nil, before, testNow)
	r.latest().signer = "job"
	r.setBody(r.latest(), *r.latest().body)
}

func TestKeptVersionStaysOnMachinesOfItsAuthor(t *testing.T) { // R53
	r := ringRelease("v4 good role=kiosk", "v5 good role=kiosk")
	r.latest().Reach = "job"
	r.withKey(limitedKey("job", wire.SignerLimits{Commands: [][]string{{"deploy"}}, Releases: []string{"till"}, On: []string{wire.MachineTag("another")}}))
	r.latest().signer = "member"
	r.setBody(r.latest(), *r.latest().body)
	if got := r.candidates().assign(r.machines[0]).target; got.Version != "v4" {
		t.Errorf("a machine outside --on should have %s", got.Version)
	}
	r.machines = nil
	if !slices.Contains(r.inForce(), r.revision(1)) {
		t.Error("the version for later machines is not kept")
	}
}

func TestOnlyMemberTakesMachinesOutOfRelease(t *testing.T) { // R53
	job := testRights.keys[1]
	for name, c := range map[string]struct {
		kind   string
		change func(*Release)
		leaves bool
	}{
		"a member":            {"only", func(*Release) {}, true},
		"a job without rings": {"old", func(r *Release) { r.withKey(job) }, false},
		"a narrowed member":   {"only", func(r *Release) { r.withKey(job, teamlist.Key{Signer: wire.Signer{Fingerprint: "job"}}) }, false},
		"an unsigned cancel":  {"only", func(r *Release) { r.latest().judgement = judgement{state: Undecided, proved: true} }, false},
	} {
		r := ringRelease("v4 good role=kiosk old", "v5 good ring=beta "+c.kind)
		c.change(r)
		if r.candidates().assign(r.machines[0]).target != nil {
			t.Errorf("%s: the ended version is back", name)
		}
		r.machines[0].report.Has = []wire.MachineRelease{{ReleaseMark: r.revision(1).Mark()}}
		if got := len(r.planDepartures(Sync{})) > 0; got != c.leaves {
			t.Errorf("%s: the machine leaves: %v", name, got)
		}
	}
}

func TestPromotionThatReachesNobodyIsRefused(t *testing.T) {
	r := ringRelease("v4 good role=kiosk", "v5 good ring=beta", "hotfix good site=north")
	r.machines[1].report.Has = []wire.MachineRelease{{ReleaseMark: r.revision(2).Mark()}}
	if _, err := r.ChoosePromotion("v5", nil); codeOf(err) != wire.OrderReplaced {
		t.Error(err)
	}
}

func TestEntriesOfRingOutlastTheirVersion(t *testing.T) { // R53
	r := ringRelease("v3 good role=kiosk each", "v4 good role=kiosk each", "v4 good site=north entries", "v5 good ring=beta each", "v6 good role=kiosk")
	r.latest().Entries = 4
	if got := slices.Sorted(maps.Keys(r.neededSets(r.revisions[:1]))); !slices.Equal(got, []int64{2, 3, 4}) {
		t.Errorf("the sets %v stay", got)
	}
}

// asJob makes a release look as it does to a computer without the team's key.
func asJob(r *Release) {
	for _, v := range r.revisions {
		v.body, v.unreadable = nil, errNoTeamKey
		v.selects = func(*machine) bool { return true }
	}
}

func signedByLocalJob(numbers ...int64) func(*Release) {
	return func(r *Release) {
		for _, number := range numbers {
			v := r.revision(number)
			v.signer = "local"
			r.setBody(v, *v.body)
		}
	}
}

func TestWhichVersionsAreInForce(t *testing.T) { // R53
	const twice = "v1 good role=kiosk;v2 good role=kiosk"
	const twiceOld = "v1 good role=kiosk old;v2 good role=kiosk old"
	const emptyRing = "v1 good site=south;v2 good role=kiosk"
	firstFor := func(name string) func(*Release) {
		return func(r *Release) {
			r.setBody(r.revision(1), body{Work: r.revision(1).body.Work, Machines: Selection{Names: []string{name}}})
		}
	}
	for name, c := range map[string]struct {
		history string
		change  func(*Release)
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
		"an --only that failed late":           {"v1 good role=kiosk;v2 failed ring=beta only", func(r *Release) { r.latest().proved = true }, "v1"},
		"a job with --on after a member":       {twice, signedByLocalJob(2), "v2 v1"},
		"the same in the old format":           {twiceOld, signedByLocalJob(2), "v2 v1"},
		"a job with --on after itself":         {twice, signedByLocalJob(1, 2), "v2"},
		"the old format names no ring":         {twiceOld, signedByLocalJob(1, 2), "v2 v1"},
		"a job sees the same ring":             {twice, asJob, "v2"},
		"a job sees two rings":                 {emptyRing, asJob, "v2 v1"},
		"a damaged version without machines":   {emptyRing, func(r *Release) { r.revision(1).unreadable = errors.New("damaged") }, "v2"},
	} {
		r := ringRelease(strings.Split(c.history, ";")...)
		if c.change != nil {
			c.change(r)
		}
		var got []string
		for _, v := range r.inForce() {
			got = append(got, v.Version)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %v, want %s", name, got, c.want)
		}
	}
}

func TestWhichChangeEndsEarlierVersions(t *testing.T) { // R53
	removed := ringRelease("v1 good role=kiosk", "v2 good role=kiosk")
	removed.latest().Version = ""
	upgraded := ringRelease("v1 good role=kiosk old", "v2 good ring=beta old", "v3 good ring=beta")
	if removed.floor() != 2 || upgraded.floor() != 2 {
		t.Errorf("a removal ends the versions before %d, and the old format those before %d", removed.floor(), upgraded.floor())
	}
}

func TestPilotDoesNotLackEarlierVersion(t *testing.T) { // R53
	r := ringRelease(strings.Split(stableAndBeta, ";")...)
	if got := namesOf(r.lacking(r.revision(1), r.machines)); got != "stable office" {
		t.Errorf("a member finds %q", got)
	}
	asJob(r)
	if got := namesOf(r.lacking(r.revision(1), r.machines)); got != "stable pilot office" {
		t.Errorf("a job, which cannot read the rings, finds %q", got)
	}
}
