package history

import (
	"slices"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
)

// If a version names or excludes a machine, and another machine now has that name, the version could mean the name or the
// device. fleet does not choose (R53).
//
// The invariant: where the two readings differ, a version selects a machine only if the machine already has the release, or
// an open order. Catching up therefore neither adds nor removes it. ResolveNameClashes writes that into the version's selection,
// so a rollback or promotion that is derived from it does not choose either.

// NameClash is a name in a revision that now belongs to another machine.
type NameClash struct {
	Name             string
	FormerHolderName string // the current or last name of the machine that was called Name
	// AffectedMachines lists those of the two on which the readings differ, if their labels match.
	AffectedMachines []*Machine
	// SelectionByName and SelectionByDevice are the two readings of the alternative that contains the name.
	SelectionByName, SelectionByDevice Selection
}

// IsInExceptList reports whether the name is one of --except.
func (c NameClash) IsInExceptList() bool { return slices.Contains(c.SelectionByName.Except, c.Name) }

// ResolveNameClashes must be called once, after all revisions have their bodies and states.
func (r *Release) ResolveNameClashes() {
	named := map[string]*Machine{}
	for _, m := range r.TeamMachines {
		if !m.IsReplacedOrExpired() {
			named[m.Name] = m
		}
	}

	versions := slices.DeleteFunc(r.VersionsAndPromotions(), func(v *Revision) bool { return v.OpenedBody == nil })
	for _, v := range versions {
		v.NameClashes = r.findNameClashes(v, named)
	}

	for _, v := range versions {
		if len(v.NameClashes) == 0 {
			continue
		}

		parts := v.Selection().Alternatives()
		for i, part := range parts {
			for _, c := range v.NameClashes {
				if c.SelectionByDevice.String() != part.String() {
					continue
				}
				for _, m := range c.AffectedMachines {
					parts[i] = parts[i].withNameAllowed(m, r.selectsDespiteClash(m, v, c))
				}
			}
		}

		parts[0].Or = append(parts[0].Or, parts[1:]...)
		v.OpenedBody.Machines = parts[0]
		matches, _ := v.Selection().Matcher() // SetAndValidateBody has parsed the selectors
		v.Selects = r.LimitToAuthorAccess(v, matches)
	}
}

func (r *Release) findNameClashes(v *Revision, named map[string]*Machine) (clashes []NameClash) {
	followed := v.Selection().Alternatives()
	for i, signed := range v.selectionBeforeRenames.Alternatives() {
		byDevice := followed[i]
		devices := slices.Concat(byDevice.Names, byDevice.Except)
		words := slices.Clone(devices)

		var taken []int
		for j, name := range slices.Concat(signed.Names, signed.Except) {
			if devices[j] == name {
				continue
			}
			holder := named[name]
			if holder == nil && j >= len(signed.Names) {
				holder = named[r.excludedMachineCurrentName(v, name)]
			}
			if holder != nil && holder.selectionName() != devices[j] {
				words[j] = holder.Name
				taken = append(taken, j)
			}
		}

		byName := Selection{LabelSelector: signed.LabelSelector, Names: words[:len(signed.Names)], Except: words[len(signed.Names):]}
		differs := func(m *Machine) bool {
			return m != nil && byName.matchesIgnoringLabels(m) != byDevice.matchesIgnoringLabels(m)
		}
		for _, j := range taken {
			if machines := Filter([]*Machine{named[words[j]], named[devices[j]]}, differs); len(machines) > 0 {
				clashes = append(clashes, NameClash{Name: words[j], FormerHolderName: devices[j], AffectedMachines: machines,
					SelectionByName: byName, SelectionByDevice: byDevice})
			}
		}
	}

	return clashes
}

// excludedMachineCurrentName returns the current name of the machine that a revision after v excluded under this name, or
// else the name itself. Renaming that machine must not give it v.
func (r *Release) excludedMachineCurrentName(v *Revision, name string) string {
	for _, later := range r.Revisions {
		if i := slices.Index(later.selectionBeforeRenames.Except, name); i >= 0 && later.Number > v.Number && later.OpenedBody != nil {
			return later.Selection().Except[i]
		}
	}
	return name
}

// matchesIgnoringLabels reports whether one alternative would select the machine if its labels matched.
func (s Selection) matchesIgnoringLabels(m *Machine) bool {
	matches, _ := Selection{Names: s.Names, Except: s.Except}.Matcher() // only a selector can be invalid
	return matches(m)
}

// withNameAllowed returns one alternative, changed so that matchesIgnoringLabels returns "allowed" for the machine.
func (s Selection) withNameAllowed(m *Machine, allowed bool) Selection {
	without := func(names []string) []string {
		return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == m.Name })
	}
	if allowed {
		s.Except = without(s.Except)
	} else if others := without(s.Names); len(others) > 0 { // no names would mean all machines
		s.Names = others
	}

	switch {
	case s.matchesIgnoringLabels(m) == allowed:
	case allowed:
		s.Names = append(slices.Clone(s.Names), m.Name)
	default:
		s.Except = append(slices.Clone(s.Except), m.Name)
	}

	return s
}

// selectsDespiteClash reports whether v selects a machine on which its readings differ.
func (r *Release) selectsDespiteClash(m *Machine, v *Revision, c NameClash) bool {
	has := m.InstalledVersion(r.Name).Number
	if has == 0 && !m.hasSelfChosenName() { // a replacement stands for its predecessor
		deleted := Machine{Report: wire.ReleaseMachine{HasReleases: r.PredecessorReleasesByID[m.ID]}}
		has = deleted.InstalledVersion(r.Name).Number
		for _, old := range r.TeamMachines {
			if old.Labels[naming.ReplacedByLabel] == m.Name {
				has = max(has, old.InstalledVersion(r.Name).Number)
			}
		}
	}

	switch {
	case has == 0:
		return releasestate.IsOrderOpen(m.LatestOrderFor(v))
	case has >= v.Mark().Number, m.LatestOrderFor(v) != nil:
		return true
	}

	// The machine gets v as an update, unless it has the version of another ring, which is where v may mean to leave it.
	return !slices.ContainsFunc(r.AssignableVersions(), func(own *Revision) bool {
		if other := own.NameClashOn(m); other != nil { // in one ring, the same reading selects the machine
			return own.Mark().Number == has && other.SelectionByDevice.matchesIgnoringLabels(m) != c.SelectionByDevice.matchesIgnoringLabels(m)
		}
		return own.Mark().Number == has && own.Selects(m)
	})
}

// NameClashOn returns the clash that makes it unclear whether r selects the machine, or nil.
func (r *Revision) NameClashOn(m *Machine) *NameClash {
	for i, c := range r.NameClashes {
		if !slices.Contains(c.AffectedMachines, m) {
			continue
		}
		if hasLabels, _ := (Selection{LabelSelector: c.SelectionByName.LabelSelector}).Matcher(); hasLabels(m) {
			return &r.NameClashes[i]
		}
	}
	return nil
}
