package release

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlySignedResultsMakeVersionGood(t *testing.T) { // R53
	live := func(state string, round, succeeded, failed int) *wire.Batch {
		b := &wire.Batch{State: state, Round: round}
		b.Counts.Succeeded, b.Counts.Failed = succeeded, failed
		return b
	}
	for name, c := range map[string]struct {
		verdict         string // "STATE SIGNER", in round 0
		found           evidence
		want, vouchedBy string
	}{
		"nothing is known":               {"", evidence{}, Unproven, ""},
		"the canaries have signed":       {"", evidence{batch: live(wire.BatchActive, 0, 2, 0), orders: 3, proofs: 2}, Good, ""},
		"one canary has signed":          {"", evidence{batch: live(wire.BatchActive, 0, 1, 0), orders: 1, proofs: 1}, Unproven, ""},
		"only the plane says so":         {"", evidence{batch: live(wire.BatchDone, 0, 3, 0), orders: 3}, Unproven, ""},
		"all of a small retry":           {"", evidence{batch: live(wire.BatchDone, 1, 1, 0), orders: 1, proofs: 1}, Good, ""},
		"the batch has failed":           {"good member", evidence{batch: live(wire.BatchFailed, 0, 2, 1)}, Failed, ""},
		"the batch was cancelled":        {"good member", evidence{batch: live(wire.BatchCancelled, 0, 2, 0)}, Cancelled, ""},
		"all machines have failed":       {"", evidence{batch: live(wire.BatchDone, 0, 0, 2), failure: true}, Failed, ""},
		"all orders have expired":        {"", evidence{batch: live(wire.BatchDone, 0, 0, 2)}, Unproven, ""},
		"the plane has forgotten it":     {"good job", evidence{}, Good, "job"},
		"a verdict spares the proofs":    {"good member", evidence{batch: live(wire.BatchDone, 0, 3, 0)}, Good, ""},
		"that of a former key does not":  {"good gone", evidence{batch: live(wire.BatchDone, 0, 3, 0), orders: 3}, Unproven, ""},
		"the results are forgotten":      {"good gone", evidence{batch: live(wire.BatchActive, 0, 0, 0)}, Good, "gone"},
		"the plane takes a failure back": {"failed member", evidence{batch: live(wire.BatchDone, 0, 2, 0), orders: 2, proofs: 2}, Failed, ""},
		"a retry mends a failure":        {"failed member", evidence{batch: live(wire.BatchDone, 1, 2, 0), orders: 2, proofs: 2}, Good, ""},
	} {
		r := testRelease("v1 unproven job")
		v := r.latest()
		v.Canary = 2
		if state, signer, has := strings.Cut(c.verdict, " "); has {
			r.addVerdict(signedDoc[verdictDoc]{verdictDoc{header: v.header, State: state}, signer})
		}
		if got := r.judge(v, c.found); got.state != c.want || got.vouchedBy != c.vouchedBy {
			t.Errorf("%s: got %s, vouched for by %q", name, got.state, got.vouchedBy)
		}
	}
}

func TestVerdictCountsOnlyFromTeamOrPublisher(t *testing.T) { // R53
	for signer, want := range map[string]bool{"member": true, "job": true, "gone": true, "uploader": false, "stranger": false} {
		r := testRelease("v1 unproven job")
		r.addVerdict(signedDoc[verdictDoc]{verdictDoc{header: r.latest().header, State: Good}, signer})
		if got := r.latest().verdict != nil; got != want {
			t.Errorf("the verdict of %s counts: %v", signer, got)
		}
	}
}

func TestLastGoodAndWayBack(t *testing.T) { // R53
	for _, c := range []struct {
		versions   string
		takesBack  int64 // of the latest version
		good, back int64
		code       string
	}{
		{"v1 good,v2 good", 0, 2, 1, ""},
		{"v1 good,v2 good,v3 failed", 0, 2, 2, ""},
		{"v1 good,v2 good,v2 good", 0, 3, 1, ""},
		{"v1 good,v2 good gone", 0, 2, 1, ""},
		{"v1 good,v2 good stranger", 0, 1, 1, ""},
		{"v1 good,v2 good,v1 good", 2, 3, 0, "already_back"},
		{"v1 good,v2 good,v1 failed", 2, 2, 1, ""},
		{"v1 good,v2 good,v3 good job", 2, 3, 2, ""},
		{"v1 good gone,v2 good", 0, 2, 0, CodeHeld},
		{"v1 good,- good,v2 unproven", 0, 0, 0, wire.CodeNotFound},
	} {
		r := testRelease(strings.Split(c.versions, ",")...)
		r.latest().TakesBack = c.takesBack
		back, err := r.Previous()
		if good := numberOf(r.lastGood()); good != c.good || numberOf(back) != c.back || codeOf(err) != c.code {
			t.Errorf("%+v: the last good version is %d, and the way back leads to %d: %v", c, good, numberOf(back), err)
		}
	}
}
