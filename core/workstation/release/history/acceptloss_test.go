package history_test

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestAcceptedLossExcusesNoOtherRevision(t *testing.T) { // R53
	for name, c := range map[string]struct {
		seen             int64
		hides, isStopped bool
	}{
		"lost":                    {seen: 12},
		"only a sleeper knows it": {seen: 15},
		"before the backup":       {seen: 5, isStopped: true},
		"after the acceptance":    {seen: 21, isStopped: true},
		"hidden afterwards":       {seen: 12, hides: true, isStopped: true},
	} {
		r := historytest.NewReleaseWithRings("v1 good role=kiosk", "v2 good role=kiosk")
		r.Gaps = []history.Gap{{RevisionNumber: min(c.seen, 12)}}
		r.Indexes = []history.IndexDoc{r.IndexAcceptingGaps(history.Header{Number: 20}, 10)}
		if c.hides {
			r.Revisions = r.Revisions[1:]
		}
		r.Gaps = r.FindGaps([]history.VersionMention{{Source: "pilot", Mark: wire.ReleaseMark{Name: r.Name, Number: c.seen}}}, wire.ReleaseReport{})
		if r.HasNoBlockingGap() == c.isStopped {
			t.Errorf("%s: the gaps are %v", name, r.Gaps)
		}
	}
}

func TestGapOfAnotherRingDoesNotChangeOutcome(t *testing.T) {
	for ring, isConcerned := range map[string]bool{"ring=beta": false, "role=kiosk": true} {
		r := historytest.NewReleaseWithRings("v1 good role=kiosk", "v2 good ring=beta", "v3 good ring=beta", "v4 failed "+ring)
		before := r.DescribeOutcome(r.LatestMark(), r.LatestVersionChange())
		r.Gaps = []history.Gap{{RevisionNumber: 2}}
		r.Revision(3).AcceptedLostNumbers = []int64{2}
		if after := r.DescribeOutcome(r.LatestMark(), r.LatestVersionChange()); (after != before) != isConcerned {
			t.Errorf("%s: DescribeOutcome: got %s, want a change only if the gap concerns this machine", ring, after)
		}
	}
}

func TestRestoreExcusesNoUnseenRevisionBeforeBackup(t *testing.T) { // R53
	r := historytest.NewReleaseWithRings("v1 good role=kiosk")
	r.Indexes = []history.IndexDoc{r.IndexAcceptingGaps(history.Header{Number: 20}, 10)}
	r.Gaps = r.FindGaps([]history.VersionMention{{Source: "this workstation", Mark: wire.ReleaseMark{Name: r.Name, Number: 5}}}, wire.ReleaseReport{})
	if r.HasNoBlockingGap() {
		t.Error("a colleague who knows the revision sees no gap")
	}
}

func TestWhichRevisionIsLost(t *testing.T) { // R53
	index := func(first, last int64, kept ...int64) change {
		return func(r *history.Release) {
			r.Indexes = []history.IndexDoc{{Number: 9, KeptRevisions: kept, AcceptedLostRanges: []history.RevisionRange{{First: first, Last: last}}}}
		}
	}

	question := func(r *history.Release) bool { return r.IsLossAccepted(5) }
	ask(t, "v1 good role=kiosk", question, map[string]row{
		"an accepted loss":           want("true", index(4, 6)),
		"an earlier one":             want("false", index(2, 4)),
		"a later one":                want("false", index(6, 8)),
		"the index still expects it": want("false", index(4, 6, 5)),
		"it has returned":            want("false", index(4, 6), edit(1, func(v *history.Revision) { v.Number = 5 })),
	})
}

func TestGapBeforeEndOfRingsIsHarmless(t *testing.T) { // R53
	question := func(r *history.Release) []bool { return []bool{r.HasNoBlockingGap(), r.CheckNoLaterGap(nil) == nil} }
	ask(t, "v1 good role=kiosk;v2 good role=kiosk", question, map[string]row{
		"the rings go on": want("[false false]", gap(1)),
		"they have ended": want("[true true]", gap(1), edit(2, func(v *history.Revision) { v.KeepsOnlySelected = true })),
	})
}
