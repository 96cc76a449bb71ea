package storage

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestExcerptFitsOnlyWhileNothingNeedsOldVersions(t *testing.T) { // R53
	const skipped, longLost = 1, 9
	mark := func(number int64) wire.ReleaseMark {
		return wire.ReleaseMark{Name: "till", Version: "v", Number: number}
	}
	has := func(release wire.MachineRelease) func(*history.Release) {
		return func(r *history.Release) { r.TeamMachines[0].Report.HasReleases = []wire.MachineRelease{release} }
	}
	order := func(state string) func(*history.Release) {
		return func(r *history.Release) {
			r.TeamMachines[0].Report.Orders = []wire.OrderRecord{{State: state, Release: new(mark(skipped))}}
		}
	}

	for name, c := range map[string]struct {
		change func(*history.Release)
		want   bool
	}{
		"a machine has a kept version":      {has(wire.MachineRelease{ReleaseMark: mark(2)}), true},
		"it has one that was gone before":   {has(wire.MachineRelease{ReleaseMark: mark(longLost)}), true},
		"it has a skipped version":          {has(wire.MachineRelease{ReleaseMark: mark(skipped)}), false},
		"it has a skipped per-machine file": {has(wire.MachineRelease{ReleaseMark: mark(2), EachEntryNumber: skipped}), false},
		"it awaits a skipped version":       {order(wire.OrderWaiting), false},
		"that order has expired":            {order(wire.OrderExpired), true},
		"an unproven version fails":         {func(r *history.Release) { r.Revision(3).State = history.Failed }, true},
		"a good version fails":              {func(r *history.Release) { r.Revision(2).State = history.Failed }, false},
		"a good version is held": {func(r *history.Release) {
			r.Revision(2).AuthorRightsErr = history.OnHoldError(r.Revision(2), "its key expired")
		}, false},
		"the depot loses a kept version": {func(r *history.Release) { r.Gaps = []history.Gap{{RevisionNumber: 4}} }, false},
	} {
		r := historytest.NewReleaseWithRings("v1 good role=kiosk", "v2 good role=kiosk", "v3 unproven role=kiosk")
		r.Revisions = r.Revisions[:2]
		c.change(r)
		e := excerpt{SkipThroughHeadNumber: 3, KeptRevisions: []int64{2, 3}, UsableGoodRevisions: []int64{2}, MissingNumbers: []int64{longLost}}
		if got := e.isValidFor(r); got != c.want {
			t.Errorf("%s: the excerpt fits: %v, want %v", name, got, c.want)
		}
	}
}
