package history_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

// trial is a job's version v1 with --canary 2 and --max-failed 2, and the evidence about it. A member's v2 follows it.
type trial struct {
	r     *history.Release
	v     *history.Revision
	found history.Evidence
}

// given lists what has happened to a trial.
type given []func(*trial)

func (events given) trial() *trial {
	r := historytest.NewRelease("v1 unproven job", "v2 unproven")
	tr := &trial{r: r, v: r.Revision(1)}
	tr.v.CanaryCount = 2
	tr.v.UsesRings = true
	tr.v.OpenedBody.Pacing.MaxFailed = 2
	for _, happen := range events {
		happen(tr)
	}
	tr.v.VersionStatus = r.DecideStatus(tr.v, tr.found)
	return tr
}

// planeHas gives the plane a batch of five orders, with signed results that have these exit codes.
func planeHas(state string, round int, codes ...int) func(*trial) {
	return func(tr *trial) {
		signed := historytest.ResultsWithExitCodes(codes...)
		tr.found.Batch = &wire.Batch{State: state, Round: round}
		tr.found.Batch.Counts.Succeeded = signed.Successes()
		tr.found.Batch.Counts.Failed = signed.Failures()
		tr.found.ProvingOrderCount = 5
		tr.found.SignedResults = signed
		tr.found.PlaneReportsAnySuccess = signed.Successes() > 0
		tr.found.PlaneReportsAnyFailure = signed.Failures() > 0
	}
}

// records adds a verdict. The job's verdict has signed results with these exit codes.
func records(signer, state string, round int, codes ...int) func(*trial) {
	return func(tr *trial) {
		tr.r.AddVerdict(history.SignedDoc[history.VerdictDoc]{
			Doc:    history.VerdictDoc{Header: tr.v.Header, State: state, BatchRound: round, Results: historytest.ResultsWithExitCodes(codes...)},
			Signer: signer,
		})
		if signer == "job" {
			tr.found.JobVerdictResults = historytest.ResultsWithExitCodes(codes...)
		}
	}
}

func keptBy(signer string) func(*trial) {
	return func(tr *trial) {
		records(signer, history.Good, 0)(tr)
		tr.v.MemberVerdict.Doc.DecidedGoodByMember = true
	}
}

func listedAsEndedBy(signer string) func(*trial) {
	return func(tr *trial) {
		tr.r.LatestVersionChange().Signer = signer
		tr.r.LatestVersionChange().EndedRevisions = []int64{1}
	}
}

func unsigned(tr *trial)      { tr.found.SignedResults = nil }
func noOrders(tr *trial)      { tr.found.ProvingOrderCount = 0 }
func oldFormat(tr *trial)     { tr.v.UsesRings = false }
func noCanaries(tr *trial)    { tr.v.CanaryCount = 0 }
func noMaxFailed(tr *trial)   { tr.v.OpenedBody.Pacing.MaxFailed = 0 }
func asPromotion(tr *trial)   { tr.v.PromotesNumber = 1 }
func onMachine(tr *trial)     { historytest.AddMachine(tr.r, "kiosk", 1) }
func recordedLater(tr *trial) { tr.v.MemberVerdict.Doc.SignedAt = time.UnixMilli(3) }

func TestStateOfVersion(t *testing.T) { // R53
	const active, done, stopped, cancelled = wire.BatchActive, wire.BatchDone, wire.BatchFailed, wire.BatchCancelled
	recordedGood := records("member", history.Good, 0)
	recordedFailed := records("member", history.Failed, 0)
	for _, c := range []struct {
		name  string
		given given
		want  string
	}{
		{"a removal needs no proof", given{func(tr *trial) { tr.v.Version = "" }}, history.Good},
		{"new entries need no proof", given{func(tr *trial) { tr.v.OnlyNewEntries = true }}, history.Good},
		{"a promotion without orders needs no proof", given{func(tr *trial) { tr.v.PromotedWithNoOrders = true }}, history.Good},

		{"a recorded failure outlasts the batch", given{recordedFailed}, history.Failed},
		{"a former member's cancellation stays", given{records("gone", history.Cancelled, 0)}, history.Cancelled},
		{"a job's proof of the same round does not lift a failure", given{recordedFailed, records("job", history.Good, 0, 0, 0)}, history.Failed},
		{"a job's proof of a retry lifts a failure", given{recordedFailed, records("job", history.Good, 1, 0, 0)}, history.Good},
		{"the plane knows no such retry", given{recordedFailed, records("job", history.Good, 1, 0, 0), planeHas(stopped, 0)}, history.Failed},
		{"a retry needs new proof", given{recordedFailed, records("job", history.Good, 0, 0, 0), planeHas(active, 1)}, history.Unproven},

		{"a member's later version lists it as ended", given{recordedGood, listedAsEndedBy("member")}, history.Undecided},
		{"its own job lists it as ended", given{recordedGood, listedAsEndedBy("job")}, history.Undecided},
		{"another job lists it as ended", given{recordedGood, listedAsEndedBy("uploader")}, history.Good},
		{"a demoted member lists it as ended", given{recordedGood, listedAsEndedBy("demoted")}, history.Good},
		{"it became good after that list", given{recordedGood, recordedLater, listedAsEndedBy("member")}, history.Good},
		{"the batch overrules that list", given{recordedGood, planeHas(done, 0), listedAsEndedBy("member")}, history.Good},
		{"a listed version was never good", given{listedAsEndedBy("member")}, history.Unproven},
		{"the job's results explain that list", given{recordedGood, records("job", history.Failed, 0, 1, 1), listedAsEndedBy("job")}, history.Failed},

		{"a member keeps it after a cancellation", given{keptBy("member"), planeHas(cancelled, 0)}, history.Good},
		{"a kept version fails in a retry", given{keptBy("member"), planeHas(stopped, 1, 1)}, history.Failed},

		{"the canary of a retry fails", given{recordedGood, planeHas(stopped, 1, 1)}, history.Failed},
		{"a retry stops below the limit, after its canaries", given{planeHas(stopped, 1, 0, 0, 1)}, history.Undecided},
		{"the batch stops although it has no limit", given{noMaxFailed, planeHas(stopped, 0, 0, 0, 1)}, history.Undecided},
		{"the batch goes on after a failure", given{planeHas(active, 0, 1)}, history.Unproven},
		{"the batch ends with mixed results", given{planeHas(done, 0, 0, 1)}, history.Unproven},
		{"the plane remembers only a failure", given{recordedGood, planeHas(done, 0, 1)}, history.Good},
		{"a job's good verdict includes failures", given{records("job", history.Good, 0, 0, 0, 1, 1)}, history.Good},
		{"a retry follows the job's failure", given{records("job", history.Failed, 0, 1), planeHas(active, 1)}, history.Unproven},
		{"a member has recorded a good retry", given{records("job", history.Failed, 0, 1, 1), records("member", history.Good, 1)}, history.Good},

		{"an old job has recorded a failure", given{oldFormat, records("job", history.Failed, 0)}, history.Failed},
		{"an old job cannot end a good version", given{oldFormat, recordedGood, records("job", history.Failed, 0)}, history.Undecided},
		{"the batch overrules an old job", given{oldFormat, records("job", history.Failed, 0), planeHas(active, 0)}, history.Unproven},
		{"an old version has no verdict", given{oldFormat}, history.Unproven},

		{"a demoted member has cancelled it", given{records("demoted", history.Cancelled, 0), planeHas(done, 0, 0, 0)}, history.Undecided},
		{"a retry follows that cancellation", given{records("demoted", history.Cancelled, 0), planeHas(done, 1, 0, 0)}, history.Good},
		{"a job's proof outlasts a former member's record", given{
			records("gone", history.Good, 0),
			records("job", history.Good, 0, 0, 0),
			planeHas(done, 0, 0),
		}, history.Good},
		{"a demoted member agrees with the results", given{records("demoted", history.Good, 0), planeHas(done, 0, 0, 0)}, history.Good},

		{"a record outlasts the canaries", given{recordedGood, planeHas(done, 0, 0, 0), unsigned}, history.Good},
		{"a retry without orders proves nothing", given{planeHas(done, 1), noOrders}, history.Unproven},
		{"a retry has one of two successes", given{planeHas(active, 1, 0), onMachine, onMachine}, history.Unproven},

		{"a retry hides the results", given{planeHas(active, 1), onMachine, onMachine}, history.Undecided},
		{"too few machines had it before the retry", given{planeHas(active, 1), onMachine}, history.Unproven},
		{"machines report it before their results", given{planeHas(active, 0), onMachine, onMachine}, history.Unproven},
		{"the job has recorded the round before", given{records("job", history.Failed, 0), planeHas(active, 1), onMachine, onMachine}, history.Unproven},
		{"pilots say nothing about a promotion", given{asPromotion, planeHas(active, 1), onMachine, onMachine}, history.Unproven},
	} {
		if got := c.given.trial().v.State; got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func TestOneMachineGivesOneResult(t *testing.T) { // R53
	all := historytest.ResultsWithExitCodes(0)
	all.AddIfRelevant(all[0])
	if len(all) != 1 {
		t.Errorf("got %d results", len(all))
	}
}

func TestFirstRoundCountsAfterRetryOnlyIfBatchCannotFail(t *testing.T) { // R53
	for name, c := range map[string]struct {
		given given
		want  bool
	}{
		"no pacing":         {given{noCanaries, noMaxFailed}, true},
		"recorded as good":  {given{noCanaries, noMaxFailed, records("member", history.Good, 0)}, true},
		"cancelled":         {given{noCanaries, noMaxFailed, records("member", history.Cancelled, 0)}, false},
		"with canaries":     {given{noMaxFailed}, false},
		"with --max-failed": {given{noCanaries}, false},
	} {
		v := c.given.trial().v
		if got := slices.Contains(v.ProvingOrderIDs(1), orderspec.OrderIDForRound(v.BatchID(), 0)); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestMemberKeepsOnlyVersionThatMayBeGood(t *testing.T) { // R53
	for name, c := range map[string]struct {
		given given
		want  bool
	}{
		"the plane has forgotten it":      {given{}, true},
		"a job's proof is lost":           {given{records("job", history.Good, 0)}, true},
		"nothing has failed":              {given{planeHas(wire.BatchActive, 1)}, true},
		"cancelled after the canaries":    {given{planeHas(wire.BatchCancelled, 0, 0, 0)}, true},
		"cancelled before the canaries":   {given{planeHas(wire.BatchCancelled, 0)}, false},
		"the batch has failed":            {given{planeHas(wire.BatchFailed, 0)}, false},
		"an order has failed":             {given{planeHas(wire.BatchDone, 0, 1), unsigned}, false},
		"a job has recorded a failure":    {given{records("job", history.Failed, 0)}, false},
		"a demoted member has stopped it": {given{records("demoted", history.Cancelled, 0)}, false},
	} {
		if got := c.given.trial().v.CanBeDeclaredGood(); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestWhoRecordsVerdict(t *testing.T) { // R53
	succeeded := planeHas(wire.BatchDone, 0, 0, 0)
	failed := planeHas(wire.BatchFailed, 0, 1, 1)
	promoting := func(state string) func(*trial) {
		return func(tr *trial) {
			tr.v.PromotedVersion = &history.Revision{State: state}
		}
	}

	for name, c := range map[string]struct {
		given given
		want  string
	}{
		"unproven":                        {given{planeHas(wire.BatchActive, 0, 0)}, "[]"},
		"good":                            {given{succeeded}, "[member job]"},
		"failed":                          {given{failed}, "[member job]"},
		"without a batch":                 {given{func(tr *trial) { tr.v.PromotedWithNoOrders = true }}, "[]"},
		"recorded by a member":            {given{succeeded, records("member", history.Good, 0)}, "[]"},
		"recorded by a former member":     {given{succeeded, records("gone", history.Good, 0)}, "[member job]"},
		"only a former member's record":   {given{records("gone", history.Good, 0)}, "[]"},
		"failed after a member's record":  {given{failed, records("member", history.Good, 0)}, "[member job]"},
		"recorded by the job":             {given{succeeded, records("job", history.Good, 0, 0, 0)}, "[member]"},
		"recorded without results":        {given{succeeded, records("job", history.Good, 0)}, "[member job]"},
		"failed after the job's record":   {given{failed, records("job", history.Good, 0, 0, 0)}, "[member job]"},
		"no results are left":             {given{oldFormat, records("job", history.Failed, 0)}, "[member]"},
		"a promotion of a good version":   {given{failed, promoting(history.Good)}, "[member job]"},
		"a promotion of a failed version": {given{failed, promoting(history.Failed)}, "[]"},
	} {
		tr := c.given.trial()
		got := slices.DeleteFunc([]string{"member", "job", "uploader"}, func(key string) bool { return !tr.r.ShouldKeyStoreVerdict(tr.v, key) })
		if fmt.Sprint(got) != c.want {
			t.Errorf("%s: got %v, want %s", name, got, c.want)
		}
	}
}

func TestPromotionEndsWithItsVersion(t *testing.T) { // R53
	for _, c := range []struct{ version, promotion, want string }{
		{history.Good, history.Unproven, history.Unproven},
		{history.Failed, history.Good, history.Failed},
		{history.Undecided, history.Good, history.Undecided},
		{history.Undecided, history.Failed, history.Failed},
		{history.Undecided, history.Cancelled, history.Cancelled},
	} {
		r := historytest.NewReleaseWithRings("v1 "+c.version+" ring=beta", "v1 "+c.promotion+" role=kiosk promotion")
		if got := r.LatestVersionChange().State; got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestRemovalRenewsOnlyTrustedGoodVerdicts(t *testing.T) { // R53
	for name, c := range map[string]struct {
		given given
		want  int
	}{
		"of the leaving member":            {given{records("member", history.Good, 0)}, 1},
		"of another member":                {given{records("promoted", history.Good, 0)}, 0},
		"of a key that is already removed": {given{records("gone", history.Good, 0)}, 0},
		"a failure":                        {given{records("member", history.Failed, 0)}, 0},
	} {
		r := c.given.trial().r
		r.Revisions = r.Revisions[1:]
		if got := len(r.VersionsMarkedGoodBy([]string{"member", "gone"})); got != c.want {
			t.Errorf("%s: got %d versions", name, got)
		}
	}
}

func TestMemberSkipsOldBuildsThatJobHasRecorded(t *testing.T) {
	r := historytest.NewReleaseWithRings("v1 good role=kiosk", "v2 good role=kiosk", "v3 failed role=kiosk", "v4 good role=kiosk", "v5 good role=kiosk")
	for _, v := range r.Revisions[:4] {
		v.JobVerdict = &history.SignedVerdict{Doc: history.VerdictDoc{State: v.State, Results: historytest.ResultsWithExitCodes(0)}}
	}
	if got := r.RevisionsNeedingVerdict(); len(got) != 4 || slices.Contains(got, r.LatestVersionNamed("v2")) {
		t.Errorf("got %d versions, want all but v2", len(got))
	}
}
