package planner

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// WindowNotes warns if a version without --window could be installed at a time of day that the user seems to want to
// avoid: the command has --not-before, or the previous version had a window.
func WindowNotes(r *history.Release, work orderspec.Work, machines []*history.Machine) (notes []string) {
	if !work.Window.IsZero() {
		return nil
	}
	if !work.NotBefore.IsZero() {
		notes = append(notes,
			"the time of day in --not-before does not apply to machines that come online or join later; to restrict them too, use --window 02:00-04:00")
	}

	all := r.Candidates()
	for _, m := range machines {
		if _, has := m.Labels[releasestate.WindowLabel]; has {
			continue
		}
		if v := all.Assign(m).Target; v != nil && v.Content != nil && !v.Content.Work.Window.IsZero() {
			return append(notes, fmt.Sprintf("%s has --window %s, but these orders have no window", v.Mark(), v.Content.Work.Window))
		}
	}

	return notes
}

// DowngradeNotes warns if a plan replaces a version with one that was first published before it.
func DowngradeNotes(r *history.Release, p *Preview) (notes []string) {
	firstPublished := map[string]int64{}
	for _, v := range r.Versions() {
		firstPublished[v.Version] = v.Mark().Number
	}
	for _, change := range p.Changes() {
		if number, isOld := firstPublished[change.To]; isOld && number < firstPublished[change.From] {
			notes = append(notes, fmt.Sprintf("warning: %s will be downgraded from %s to the earlier version %s on %s",
				r.Name, change.From, change.To, phrase.Names(nameset.Fold(change.Machines))))
		}
	}
	return notes
}

// OlderProgramsNote returns the note that fleet prints when a release first uses a feature that older versions of fleet
// handle incorrectly. "mistake" says what they do.
func OlderProgramsNote(mistake string) string {
	return "fleet up to 0.1.0-2108 " + mistake + "; make sure that all colleagues and jobs use a newer fleet"
}

// SelectorNotes returns an OlderProgramsNote if a new revision is the first in its release whose selector has a label
// without a value, such as -l gpu.
func SelectorNotes(r *history.Release, v *history.Revision) []string {
	mayHaveOne := func(v *history.Revision) bool {
		return v.Content == nil || slices.ContainsFunc(v.Selection().Parts(), func(part history.Selection) bool {
			return bareKey.MatchString(valueList.ReplaceAllString(part.Selector, "="))
		})
	}
	if !mayHaveOne(v) || slices.ContainsFunc(r.Revisions, mayHaveOne) {
		return nil
	}
	return []string{OlderProgramsNote("misreports a version whose selector has a label without a value")}
}

var (
	valueList = regexp.MustCompile(`\([^)]*\)`)
	bareKey   = regexp.MustCompile(`(^|,)[^=,]+(,|$)`)
)

// LabelEntryNotes returns an OlderProgramsNote if "names" includes a per-machine file named after a label, and the
// release has had none before.
func LabelEntryNotes(r *history.Release, sets Sets, names []string) []string {
	mayHaveOne := func(v *history.Revision) bool {
		if v.Entries != v.Number {
			return false
		}
		entries, err := sets.Entries(v)
		return errors.Is(err, history.ErrNoTeamKey) || slices.ContainsFunc(slices.Collect(maps.Keys(entries)), orderspec.IsLabelEntry)
	}
	if !slices.ContainsFunc(names, orderspec.IsLabelEntry) || slices.ContainsFunc(r.Revisions, mayHaveOne) {
		return nil
	}
	return []string{OlderProgramsNote("cannot find per-machine files that are named after a label, and misreports their machines")}
}
