package planner

import (
	"fmt"
	"slices"

	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/release/history"
)

// Ambiguity is a history.NameClash in a version that catching up would use. A user resolves it by promoting that version, or by
// publishing another, because a new revision records which machines its names mean now. Like any new ring, that takes the
// release from no machine.
type Ambiguity struct {
	Description     string
	MachineNames    []string
	ResolutionSteps []remedy.Step // only in a Summary

	mark  wire.ReleaseMark
	clash *history.NameClash
}

func findAmbiguities(r *history.Release) (found []Ambiguity) {
	all := slices.DeleteFunc(r.AssignableVersions(), func(v *history.Revision) bool {
		return v.OpenedBody == nil || v.State == history.Failed || v.State == history.Cancelled
	})

	for _, v := range all {
		for j := range v.NameClashes {
			c := &v.NameClashes[j]
			isOpen := func(m *history.Machine) bool { return v.NameClashOn(m) == c && !isClashIrrelevant(all, v, m) }
			if open := history.Filter(c.AffectedMachines, r.LimitToAuthorAccess(v, isOpen)); len(open) > 0 {
				found = append(found, Ambiguity{Description: describeClash(v, c), MachineNames: history.NamesOf(open), mark: v.Mark(), clash: c})
			}
		}
	}

	return found
}

// isClashIrrelevant reports whether another revision makes v's clash irrelevant to a machine.
func isClashIrrelevant(all history.AssignableVersions, v *history.Revision, m *history.Machine) bool {
	return slices.ContainsFunc(all, func(other *history.Revision) bool {
		switch {
		case other == v, other.Mark().Number < v.Mark().Number:
			return false
		case other.NameClashOn(m) != nil: // only the latest is reported
			return other.Number > v.Number
		}
		if other.Selects(m) {
			return true
		}
		return other.Number > v.Number && resolvesClash(other, v, m)
	})
}

// resolvesClash reports whether a later revision, which does not select the machine, shows what the user means by a name in v.
func resolvesClash(later, v *history.Revision, m *history.Machine) bool {
	c := v.NameClashOn(m)
	parts := later.Selection().Alternatives()
	mentions := func(name string) bool {
		return slices.ContainsFunc(parts, func(s history.Selection) bool { return slices.Contains(slices.Concat(s.Names, s.Except), name) })
	}

	_, knowsName := later.OpenedBody.MachineIDsByName[c.Name]
	switch {
	case c.SelectionByDevice.IsCoveredBy(parts), c.IsInExceptList() && c.SelectionByName.IsCoveredBy(parts):
		return true
	case c.IsInExceptList() && later.Mark() == v.Mark():
		return knowsName || slices.Contains(later.Selection().Except, c.FormerHolderName)
	case c.IsInExceptList(): // another version's exclusion says nothing about this one, unless it covers both machines
		return knowsName && mentions(c.FormerHolderName)
	case later.Mark() == v.Mark():
		return knowsName || mentions(c.FormerHolderName)
	}

	// A new version for the name does not say whether the device should stay without the release.
	return knowsName && (m.Name == c.Name || v.Selects(m))
}

func describeClash(v *history.Revision, c *history.NameClash) string {
	verb := "names"
	if c.IsInExceptList() {
		verb = "excludes"
	}
	return fmt.Sprintf("%s %s %s, but that machine became %s and another took its name, so neither gains or loses the release",
		v.Mark(), verb, c.Name, c.FormerHolderName)
}

// resolutionSteps returns the commands that resolve an ambiguity in either direction, as far as they would work.
func resolutionSteps(r *history.Release, a Ambiguity) (steps []remedy.Step) {
	c := a.clash
	for _, meant := range []string{c.Name, c.FormerHolderName} {
		typed := disambiguatingSelection(r, c, meant)
		if typed.Args() == nil {
			continue
		}
		if p, err := ChoosePromotion(r, a.mark.Version, typed); err == nil && p.Version.Mark() == a.mark {
			steps = append(steps, remedy.Fix("if it means "+meant, slices.Concat([]string{"release", "promote", a.mark.String()}, typed.Args())...))
		}
	}

	if len(steps) < 2 {
		steps = append(steps,
			remedy.Fix(fmt.Sprintf("to choose again, publish a new version of %s to all its machines, naming or excluding %s", r.Name, c.Name)))
	}

	return steps
}

// disambiguatingSelection returns the selection of a promotion which says that a clash's name means this machine.
func disambiguatingSelection(r *history.Release, c *history.NameClash, meant string) *history.Selection {
	isGone := func(word string) bool {
		hasName := func(m *history.Machine) bool { return m.Name == word || m.ID == word }
		return !nameset.HasWildcard(word) && !slices.ContainsFunc(r.TeamMachines, hasName)
	}
	if !c.IsInExceptList() {
		return &history.Selection{Names: []string{meant}}
	}

	// The command must not decide other clashes, so it excludes both of their machines. It cannot name a deleted one.
	typed := c.SelectionByDevice
	typed.Except = nil
	for _, word := range slices.Concat(c.SelectionByDevice.Except, c.SelectionByName.Except) {
		isContested := word == c.Name || word == c.FormerHolderName
		isOther := word != meant && isContested
		if !isOther && !isGone(word) && !slices.Contains(typed.Except, word) {
			typed.Except = append(typed.Except, word)
		}
	}

	return &typed
}

// hasUnresolvedNameClash reports whether a version has a name that a user must resolve.
func hasUnresolvedNameClash(r *history.Release, v *history.Revision) bool {
	return slices.ContainsFunc(findAmbiguities(r), func(a Ambiguity) bool { return a.mark == v.Mark() })
}
