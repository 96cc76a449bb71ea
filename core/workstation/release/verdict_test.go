package release

import (
	"strconv"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

// exits returns the signed results of as many machines.
func exits(codes ...int) (all results) {
	for i, code := range codes {
		all.add(signedResult{Machine: strconv.Itoa(i), Exit: code})
	}
	return all
}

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
		"the canaries have signed":       {"", evidence{batch: live(wire.BatchActive, 0, 2, 0), orders: 3, signed: exits(0, 0)}, Good, ""},
		"one canary has signed":          {"", evidence{batch: live(wire.BatchActive, 0, 1, 0), orders: 1, signed: exits(0)}, Unproven, ""},
		"only the plane says so":         {"", evidence{batch: live(wire.BatchDone, 0, 3, 0), orders: 3}, Unproven, ""},
		"all of a small retry":           {"", evidence{batch: live(wire.BatchDone, 1, 1, 0), orders: 1, signed: exits(0)}, Good, ""},
		"the batch has failed":           {"good member", evidence{batch: live(wire.BatchFailed, 0, 2, 2), signed: exits(1, 1)}, Failed, ""},
		"by the plane's word":            {"good member", evidence{batch: live(wire.BatchFailed, 0, 2, 2)}, Undecided, ""},
		"before its limit":               {"good member", evidence{batch: live(wire.BatchFailed, 0, 2, 2), signed: exits(1)}, Undecided, ""},
		"a canary has failed":            {"", evidence{batch: live(wire.BatchFailed, 0, 0, 1), signed: exits(1)}, Failed, ""},
		"it has missed the plane":        {"", evidence{batch: live(wire.BatchFailed, 0, 0, 1), signed: exits(wire.ExitPlaneUnreached)}, Undecided, ""},
		"it has missed its files":        {"", evidence{batch: live(wire.BatchFailed, 0, 0, 1), signed: exits(wire.ExitNotRun)}, Undecided, ""},
		"a token has cancelled it":       {"good member", evidence{batch: live(wire.BatchCancelled, 0, 2, 0)}, Undecided, ""},
		"a member has cancelled it":      {"cancelled member", evidence{batch: live(wire.BatchCancelled, 0, 2, 0)}, Cancelled, ""},
		"all machines have failed":       {"", evidence{batch: live(wire.BatchDone, 0, 0, 2), failure: true, signed: exits(1)}, Failed, ""},
		"only a job says it is good":     {"good job", evidence{}, Undecided, ""},
		"only a job says it has failed":  {"failed job", evidence{}, Undecided, ""},
		"a job has kept the failure":     {"failed job", evidence{claimed: exits(1)}, Failed, ""},
		"all orders have expired":        {"", evidence{batch: live(wire.BatchDone, 0, 0, 2)}, Unproven, ""},
		"the plane has forgotten it":     {"good job", evidence{claimed: exits(0, 0)}, Good, ""},
		"a verdict spares the proofs":    {"good member", evidence{batch: live(wire.BatchDone, 0, 3, 0)}, Good, ""},
		"that of a former key does not":  {"good gone", evidence{batch: live(wire.BatchDone, 0, 3, 0), orders: 3}, Undecided, ""},
		"the results are forgotten":      {"good gone", evidence{batch: live(wire.BatchActive, 0, 0, 0)}, Good, "gone"},
		"the plane takes a failure back": {"failed member", evidence{batch: live(wire.BatchDone, 0, 2, 0), orders: 2, signed: exits(0, 0)}, Failed, ""},
		"a retry fixes a failure":        {"failed member", evidence{batch: live(wire.BatchDone, 1, 2, 0), orders: 2, signed: exits(0, 0)}, Good, ""},
	} {
		r := testRelease("v1 unproven job")
		v := r.latest()
		v.Canary = 2
		v.Rings = true
		v.body.Pacing.MaxFailed = 2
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
		if got := r.latest().verdict != nil || r.latest().claim != nil; got != want {
			t.Errorf("the verdict of %s counts: %v", signer, got)
		}
	}
}

func TestLastGoodAndRollback(t *testing.T) { // R53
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
		{"v1 good,v2 good gone,v3 good gone", 0, 3, 1, ""},
		{"v1 good,v2 good stranger", 0, 1, 0, wire.CodeNotFound},
		{"v1 good,v2 good,v1 good", 2, 3, 0, "already_back"},
		{"v1 good,v2 good,v1 failed", 2, 2, 1, ""},
		{"v1 good,v2 undecided,v3 failed", 0, 1, 0, CodeUndecided},
		{"v1 good gone,v2 good", 0, 2, 0, CodeHeld},
		{"v1 good,- good,v2 unproven", 0, 0, 0, wire.CodeNotFound},
	} {
		r := testRelease(strings.Split(c.versions, ",")...)
		r.latest().TakesBack = c.takesBack
		rollback, err := r.ChooseRollback(nil)
		back := rollback.To
		if good := numberOf(r.lastGood()); good != c.good || numberOf(back) != c.back || codeOf(err) != c.code {
			t.Errorf("%+v: the last good version is %d, and the rollback leads to %d: %v", c, good, numberOf(back), err)
		}
	}
}

func TestHiddenVerdictBringsNoEarlierVersionBack(t *testing.T) { // R53
	for name, sign := range map[string]func(*Release){
		"a machine has the version": func(r *Release) { r.addMachine("kiosk", 2) },
		"a later version calls it ended": func(r *Release) {
			r.addVerdict(signedDoc[verdictDoc]{verdictDoc{header: r.revision(2).header, State: Good}, "member"})
			r.latest().Ended = []int64{2}
		},
		"a later version names it": func(r *Release) { r.latest().LastGood = 2 },
	} {
		r := testRelease("v1 good", "v2 good", "v3 failed")
		sign(r)
		if got := r.judge(r.revision(2), evidence{}); got.state != Undecided {
			t.Errorf("%s, and it is %s", name, got.state)
		}
	}
}

func TestUnsignedRoundBringsNoEarlierVersionBack(t *testing.T) { // R53
	r := testRelease("v1 good", "v2 good")
	r.addMachine("kiosk", 2)
	if got := r.judge(r.latest(), evidence{batch: &wire.Batch{State: wire.BatchActive, Round: 1}, orders: 1}); got.state != Undecided {
		t.Errorf("the version is %s", got.state)
	}
}
