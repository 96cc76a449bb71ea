package history_test

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestOnlySignedResultsMakeVersionGood(t *testing.T) { // R53
	live := func(state string, round, succeeded, failed int) *wire.Batch {
		b := &wire.Batch{State: state, Round: round}
		b.Counts.Succeeded, b.Counts.Failed = succeeded, failed
		return b
	}

	for name, c := range map[string]struct {
		verdict         string // "STATE SIGNER", in round 0
		found           history.Evidence
		want, vouchedBy string
	}{
		"nothing is known": {"", history.Evidence{}, history.Unproven, ""},
		"the canaries have signed": {"", history.Evidence{
			Batch:             live(wire.BatchActive, 0, 2, 0),
			ProvingOrderCount: 3,
			SignedResults:     historytest.ResultsWithExitCodes(0, 0),
		}, history.Good, ""},
		"one canary has signed": {"", history.Evidence{
			Batch:             live(wire.BatchActive, 0, 1, 0),
			ProvingOrderCount: 1,
			SignedResults:     historytest.ResultsWithExitCodes(0),
		}, history.Unproven, ""},
		"only the plane says so": {"", history.Evidence{Batch: live(wire.BatchDone, 0, 3, 0), ProvingOrderCount: 3}, history.Unproven, ""},
		"all of a small retry": {"", history.Evidence{
			Batch:             live(wire.BatchDone, 1, 1, 0),
			ProvingOrderCount: 1,
			SignedResults:     historytest.ResultsWithExitCodes(0),
		}, history.Good, ""},
		"the batch has failed": {"good member", history.Evidence{
			Batch:         live(wire.BatchFailed, 0, 2, 2),
			SignedResults: historytest.ResultsWithExitCodes(1, 1),
		}, history.Failed, ""},
		"by the plane's word": {"good member", history.Evidence{Batch: live(wire.BatchFailed, 0, 2, 2)}, history.Undecided, ""},
		"before its limit": {"good member", history.Evidence{
			Batch:         live(wire.BatchFailed, 0, 2, 2),
			SignedResults: historytest.ResultsWithExitCodes(1),
		}, history.Undecided, ""},
		"a canary has failed": {"", history.Evidence{Batch: live(wire.BatchFailed, 0, 0, 1), SignedResults: historytest.ResultsWithExitCodes(1)}, history.Failed, ""},
		"it has missed the plane": {"", history.Evidence{
			Batch:         live(wire.BatchFailed, 0, 0, 1),
			SignedResults: historytest.ResultsWithExitCodes(wire.ExitPlaneUnreached),
		}, history.Undecided, ""},
		"it has missed its files": {"", history.Evidence{
			Batch:         live(wire.BatchFailed, 0, 0, 1),
			SignedResults: historytest.ResultsWithExitCodes(wire.ExitNotRun),
		}, history.Undecided, ""},
		"a token has cancelled it":  {"good member", history.Evidence{Batch: live(wire.BatchCancelled, 0, 2, 0)}, history.Undecided, ""},
		"a member has cancelled it": {"cancelled member", history.Evidence{Batch: live(wire.BatchCancelled, 0, 2, 0)}, history.Cancelled, ""},
		"all machines have failed": {"", history.Evidence{
			Batch:                  live(wire.BatchDone, 0, 0, 2),
			PlaneReportsAnyFailure: true,
			SignedResults:          historytest.ResultsWithExitCodes(1),
		}, history.Failed, ""},
		"only a job says it is good":    {"good job", history.Evidence{}, history.Undecided, ""},
		"only a job says it has failed": {"failed job", history.Evidence{}, history.Undecided, ""},
		"a job has kept the failure":    {"failed job", history.Evidence{JobVerdictResults: historytest.ResultsWithExitCodes(1)}, history.Failed, ""},
		"all orders have expired":       {"", history.Evidence{Batch: live(wire.BatchDone, 0, 0, 2)}, history.Unproven, ""},
		"the plane has forgotten it":    {"good job", history.Evidence{JobVerdictResults: historytest.ResultsWithExitCodes(0, 0)}, history.Good, ""},
		"a verdict spares the proofs":   {"good member", history.Evidence{Batch: live(wire.BatchDone, 0, 3, 0)}, history.Good, ""},
		"that of a former key does not": {"good gone", history.Evidence{Batch: live(wire.BatchDone, 0, 3, 0), ProvingOrderCount: 3}, history.Undecided, ""},
		"the results are forgotten":     {"good gone", history.Evidence{Batch: live(wire.BatchActive, 0, 0, 0)}, history.Good, "gone"},
		"the plane takes a failure back": {"failed member", history.Evidence{
			Batch:             live(wire.BatchDone, 0, 2, 0),
			ProvingOrderCount: 2,
			SignedResults:     historytest.ResultsWithExitCodes(0, 0),
		}, history.Failed, ""},
		"a retry fixes a failure": {"failed member", history.Evidence{
			Batch:             live(wire.BatchDone, 1, 2, 0),
			ProvingOrderCount: 2,
			SignedResults:     historytest.ResultsWithExitCodes(0, 0),
		}, history.Good, ""},
	} {
		r := historytest.NewRelease("v1 unproven job")
		v := r.LatestVersionChange()
		v.CanaryCount = 2
		v.UsesRings = true
		v.OpenedBody.Pacing.MaxFailed = 2
		if state, signer, has := strings.Cut(c.verdict, " "); has {
			r.AddVerdict(history.SignedDoc[history.VerdictDoc]{Doc: history.VerdictDoc{Header: v.Header, State: state}, Signer: signer})
		}
		if got := r.DecideStatus(v, c.found); got.State != c.want || got.GoodOnlyByVerdictOf != c.vouchedBy {
			t.Errorf("%s: got %s, vouched for by %q", name, got.State, got.GoodOnlyByVerdictOf)
		}
	}
}

func TestVerdictCountsOnlyFromTeamOrPublisher(t *testing.T) { // R53
	for signer, want := range map[string]bool{"member": true, "job": true, "gone": true, "uploader": false, "stranger": false} {
		r := historytest.NewRelease("v1 unproven job")
		r.AddVerdict(history.SignedDoc[history.VerdictDoc]{Doc: history.VerdictDoc{Header: r.LatestVersionChange().Header, State: history.Good}, Signer: signer})
		if got := r.LatestVersionChange().MemberVerdict != nil || r.LatestVersionChange().JobVerdict != nil; got != want {
			t.Errorf("the verdict of %s counts: %v", signer, got)
		}
	}
}

func TestHiddenVerdictBringsNoEarlierVersionBack(t *testing.T) { // R53
	for name, sign := range map[string]func(*history.Release){
		"a machine has the version": func(r *history.Release) { historytest.AddMachine(r, "kiosk", 2) },
		"a later version calls it ended": func(r *history.Release) {
			r.AddVerdict(history.SignedDoc[history.VerdictDoc]{Doc: history.VerdictDoc{Header: r.Revision(2).Header, State: history.Good}, Signer: "member"})
			r.LatestVersionChange().EndedRevisions = []int64{2}
		},
		"a later version names it": func(r *history.Release) { r.LatestVersionChange().LastGoodNumber = 2 },
	} {
		r := historytest.NewRelease("v1 good", "v2 good", "v3 failed")
		sign(r)
		if got := r.DecideStatus(r.Revision(2), history.Evidence{}); got.State != history.Undecided {
			t.Errorf("%s, and it is %s", name, got.State)
		}
	}
}

func TestUnsignedRoundBringsNoEarlierVersionBack(t *testing.T) { // R53
	r := historytest.NewRelease("v1 good", "v2 good")
	historytest.AddMachine(r, "kiosk", 2)
	if got := r.DecideStatus(r.LatestVersionChange(), history.Evidence{Batch: &wire.Batch{State: wire.BatchActive, Round: 1}, ProvingOrderCount: 1}); got.State != history.Undecided {
		t.Errorf("the version is %s", got.State)
	}
}

func TestWhichBatchesAreRead(t *testing.T) { // R53
	question := func(r *history.Release) []int64 {
		r.Revision(4).ScopeDigest = nil
		return numbers(slices.Collect(r.EachNeedingBatchLookup))
	}
	ask(t, "v1 good role=kiosk;v2 good role=kiosk;v3 good role=kiosk;v3 good role=kiosk entries", question, map[string]row{
		"two good ones":     want("[3 2]"),
		"an unproven one":   want("[3 2 1]", state(1, history.Unproven)),
		"an undecided one":  want("[3 2 1]", state(1, history.Undecided)),
		"one without rings": want("[3 2 1]", withoutRings(1)),
	})
}

func TestLatestVerdictCounts(t *testing.T) { // R53
	for _, key := range []string{"member", "job"} {
		r := historytest.NewRelease("v1 good " + key)
		add := func(number, at int64, state string) {
			doc := history.VerdictDoc{Number: number, State: state, SignedAt: time.Unix(at, 0)}
			r.AddVerdict(history.SignedDoc[history.VerdictDoc]{Doc: doc, Signer: key})
		}

		add(1, 2, history.Good)
		add(1, 3, history.Failed)
		add(1, 1, history.Cancelled)
		add(1, 4, "unknown")
		add(9, 5, history.Good)
		if got := cmp.Or(r.LatestVersionChange().JobVerdict, r.LatestVersionChange().MemberVerdict).Doc.State; got != history.Failed {
			t.Errorf("%s: got %s", key, got)
		}
	}
}
