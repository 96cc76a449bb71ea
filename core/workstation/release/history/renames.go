package history

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/text/naming"
)

// A revision records the IDs of the machines that it names. Reading it translates those names to the current ones, so no
// other code needs to know about renames.
//
// The invariant: a recorded name stands for one place, whatever happens to the names. The place belongs to the recorded machine,
// then to its replacement, and after a deletion to the next machine with the deleted machine's last name.

// idsNamedBy returns Body.MachineIDs for a selection.
func (r *Release) idsNamedBy(s Selection) map[string]string {
	named := map[string]bool{}
	for _, part := range s.Parts() {
		for _, name := range slices.Concat(part.Names, part.Except) {
			named[name] = true
		}
	}
	ids := map[string]string{}
	for id, name := range r.Absent {
		if named[name] {
			ids[name] = max(ids[name], id) // all of them lead to the same place
		}
	}
	for _, m := range r.Machines {
		if named[m.Name] && !m.hasOwnName() {
			ids[m.Name] = m.ID
		}
	}
	return ids
}

// followRenames returns the selection with the current names of the places in ids.
func (r *Release) followRenames(s Selection, ids map[string]string) Selection {
	if len(ids) == 0 {
		return s
	}
	current := map[string]string{}
	for _, m := range r.Machines {
		current[m.ID] = m.selectedAs()
	}
	follow := func(names []string) (followed []string) {
		for _, name := range names {
			followed = append(followed, cmp.Or(current[ids[name]], r.Absent[ids[name]], name))
		}
		return followed
	}
	parts := s.Parts()
	for i := range parts {
		parts[i].Names = follow(parts[i].Names)
		parts[i].Except = follow(parts[i].Except)
	}
	parts[0].Or = append(parts[0].Or, parts[1:]...)
	return parts[0]
}

// selectedAs returns the word that selects the machine, or the machine that replaced it.
func (m *Machine) selectedAs() string {
	if successor, replaced := m.Labels[naming.ReplacedLabel]; replaced {
		return successor
	}
	if m.hasOwnName() {
		return m.ID
	}
	return m.DisplayName()
}
