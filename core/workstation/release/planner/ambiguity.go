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
	Problem  string
	Machines []string
	Steps    []remedy.Step // only in a Summary

	mark  wire.ReleaseMark
	clash *history.NameClash
}

func findAmbiguities(r *history.Release) (found []Ambiguity) {
	all := slices.DeleteFunc(r.Candidates(), func(v *history.Revision) bool {
		return v.Content == nil || v.State == history.Failed || v.State == history.Cancelled
	})

	for _, v := range all {
		for j := range v.Clashes {
			c := &v.Clashes[j]
			isOpen := func(m *history.Machine) bool { return v.ClashOn(m) == c && !isClashIrrelevant(all, v, m) }
			if open := history.Filter(c.Machines, r.LimitToAuthorAccess(v, isOpen)); len(open) > 0 {
				found = append(found, Ambiguity{Problem: describeClash(v, c), Machines: history.NamesOf(open), mark: v.Mark(), clash: c})
			}
		}
	}

	return found
}

// isClashIrrelevant reports whether another revision makes v's clash irrelevant to a machine.
func isClashIrrelevant(all history.Candidates, v *history.Revision, m *history.Machine) bool {
	return slices.ContainsFunc(all, func(other *history.Revision) bool {
		switch {
		case other == v, other.Mark().Number < v.Mark().Number:
			return false
		case other.ClashOn(m) != nil: // only the latest is reported
			return other.Number > v.Number
		}
		return other.Selects(m) || (other.Number > v.Number && resolvesClash(other, v, m))
	})
}

// resolvesClash reports whether a later revision, which does not select the machine, shows what the user means by a name in v.
func resolvesClash(later, v *history.Revision, m *history.Machine) bool {
	c := v.ClashOn(m)
	parts := later.Selection().Alternatives()
	mentions := func(name string) bool {
		return slices.ContainsFunc(parts, func(s history.Selection) bool { return slices.Contains(slices.Concat(s.Names, s.Except), name) })
	}

	_, knowsName := later.Content.MachineIDs[c.Name]
	switch {
	case c.ByDevice.IsCoveredBy(parts), c.IsExclusion() && c.ByName.IsCoveredBy(parts):
		return true
	case c.IsExclusion() && later.Mark() == v.Mark():
		return knowsName || slices.Contains(later.Selection().Except, c.DeviceName)
	case c.IsExclusion(): // another version's exclusion says nothing about this one, unless it covers both machines
		return knowsName && mentions(c.DeviceName)
	case later.Mark() == v.Mark():
		return knowsName || mentions(c.DeviceName)
	}

	// A new version for the name does not say whether the device should stay without the release.
	return knowsName && (m.Name == c.Name || v.Selects(m))
}

func describeClash(v *history.Revision, c *history.NameClash) string {
	verb := "names"
	if c.IsExclusion() {
		verb = "excludes"
	}
	return fmt.Sprintf("%s %s %s, but that machine became %s and another took its name, so neither gains or loses the release",
		v.Mark(), verb, c.Name, c.DeviceName)
}

// resolutionSteps returns the commands that resolve an ambiguity in either direction, as far as they would work.
func resolutionSteps(r *history.Release, a Ambiguity) (steps []remedy.Step) {
	c := a.clash
	for _, meant := range []string{c.Name, c.DeviceName} {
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
		return !nameset.HasWildcard(word) && !slices.ContainsFunc(r.Machines, func(m *history.Machine) bool { return m.Name == word || m.ID == word })
	}
	if !c.IsExclusion() {
		return &history.Selection{Names: []string{meant}}
	}

	// The command must not decide other clashes, so it excludes both of their machines. It cannot name a deleted one.
	typed := c.ByDevice
	typed.Except = nil
	for _, word := range slices.Concat(c.ByDevice.Except, c.ByName.Except) {
		isOther := word != meant && (word == c.Name || word == c.DeviceName)
		if !isOther && !isGone(word) && !slices.Contains(typed.Except, word) {
			typed.Except = append(typed.Except, word)
		}
	}

	return &typed
}

// isAmbiguous reports whether a version has a name that a user must resolve.
func isAmbiguous(r *history.Release, v *history.Revision) bool {
	return slices.ContainsFunc(findAmbiguities(r), func(a Ambiguity) bool { return a.mark == v.Mark() })
}
