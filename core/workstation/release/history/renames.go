package history

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/text/naming"
)

// A version that selects machines by name must survive a rename. Each revision therefore records the IDs of the
// machines that it names, and SetAndValidateBody translates them to their current names, so no other code needs to know about
// renames.
//
// The invariant: a name in a revision keeps meaning the same device. If the machine is replaced, the name means its
// replacement. If it is deleted instead, the name means the next machine to be given the deleted machine's last name.
// See clashes.go for what happens if another machine takes the name.

// machineIDsByName maps each machine name in a selection to its ID, for Body.MachineIDsByName.
func (r *Release) machineIDsByName(s Selection) map[string]string {
	named := map[string]bool{}
	for _, part := range s.Alternatives() {
		for _, name := range slices.Concat(part.Names, part.Except) {
			named[name] = true
		}
	}

	ids := map[string]string{}
	for id, name := range r.SuccessorNameByID {
		if named[name] {
			ids[name] = max(ids[name], id) // any of the IDs will do, because they all translate to this name
		}
	}

	for _, m := range r.TeamMachines {
		if named[m.Name] && !m.hasSelfChosenName() {
			ids[m.Name] = m.ID
		}
	}

	return ids
}

// followRenames returns the selection with each name in "ids" replaced by the current name of that machine, or of its
// replacement.
func (r *Release) followRenames(s Selection, ids map[string]string) Selection {
	if len(ids) == 0 {
		return s
	}

	current := map[string]string{}
	for _, m := range r.TeamMachines {
		current[m.ID] = m.selectionName()
	}

	follow := func(names []string) (followed []string) {
		for _, name := range names {
			followed = append(followed, cmp.Or(current[ids[name]], r.SuccessorNameByID[ids[name]], name))
		}
		return followed
	}

	parts := s.Alternatives()
	for i := range parts {
		parts[i].Names = follow(parts[i].Names)
		parts[i].Except = follow(parts[i].Except)
	}

	parts[0].Or = append(parts[0].Or, parts[1:]...)
	return parts[0]
}

// selectionName returns the name that a selection must contain to select this machine or, if it was replaced, its
// replacement. It returns the ID if the machine's name is unconfirmed.
func (m *Machine) selectionName() string {
	if successor, replaced := m.Labels[naming.ReplacedByLabel]; replaced {
		return successor
	}
	if m.hasSelfChosenName() {
		return m.ID
	}
	return m.DisplayName()
}
