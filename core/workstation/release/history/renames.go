package history

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/text/naming"
)

// A revision records the IDs of the machines that it names. Reading it translates those names to the current ones, so no
// other code needs to know about renames.

// idsNamedBy returns Body.MachineIDs for a selection.
func (r *Release) idsNamedBy(s Selection) map[string]string {
	named := map[string]bool{}
	for _, part := range s.Parts() {
		for _, name := range slices.Concat(part.Names, part.Except) {
			named[name] = true
		}
	}
	ids := map[string]string{}
	for _, m := range r.Machines {
		if named[m.Name] && !m.hasOwnName() {
			ids[m.Name] = m.ID
		}
	}
	return ids
}

// followRenames returns the selection with the current names of the machines in ids. A former name stays only if another
// machine has taken it.
func (r *Release) followRenames(s Selection, ids map[string]string) Selection {
	if len(ids) == 0 {
		return s
	}
	current := map[string]string{}
	taken := map[string]bool{}
	for _, m := range r.Machines {
		current[m.ID] = m.selectedAs()
		taken[m.Name] = true
	}
	follow := func(names []string) (followed []string) {
		for _, name := range names {
			now := cmp.Or(current[ids[name]], name)
			if now != name && taken[name] {
				followed = append(followed, name)
			}
			followed = append(followed, now)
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
