package planner

import (
	"fmt"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// MissingWindowWarnings warns if a version without --window could be installed at a time of day that the user seems to want to
// avoid: the command has --not-before, or the previous version had a window.
func MissingWindowWarnings(r *history.Release, work orderspec.Work, machines []*history.Machine) (notes []string) {
	if !work.Window.IsZero() {
		return nil
	}
	if !work.NotBefore.IsZero() {
		notes = append(notes,
			"the time of day in --not-before does not apply to machines that come online or join later; to restrict them too, use --window 02:00-04:00")
	}

	all := r.AssignableVersions()
	for _, m := range machines {
		if _, has := m.Labels[releasestate.WindowLabel]; has {
			continue
		}
		if v := all.Assign(m).Target; v != nil && v.OpenedBody != nil && !v.OpenedBody.Work.Window.IsZero() {
			return append(notes, fmt.Sprintf("%s has --window %s, but these orders have no window", v.Mark(), v.OpenedBody.Work.Window))
		}
	}

	return notes
}

// DowngradeWarnings warns if a plan replaces a version with one that was first published before it.
func DowngradeWarnings(r *history.Release, p *Preview) (notes []string) {
	firstPublished := map[string]int64{}
	for _, v := range r.VersionsAndPromotions() {
		firstPublished[v.Version] = v.Mark().Number
	}
	for _, change := range p.GroupOutcomesByEffect() {
		if number, isOld := firstPublished[change.ToVersion]; isOld && number < firstPublished[change.FromVersion] {
			notes = append(notes, fmt.Sprintf("warning: %s will be downgraded from %s to the earlier version %s on %s",
				r.Name, change.FromVersion, change.ToVersion, phrase.JoinNamesTruncated(nameset.FoldIntoRanges(change.Machines))))
		}
	}
	return notes
}
