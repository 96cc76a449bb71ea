package planner

import (
	"fmt"
	"slices"

	"fleet.example/fleet/core/workstation/release/history"
)

// isDroppedByRename reports whether a rename dropped a machine out of its installed version. That happens if the version
// lists the former name without the machine's ID, as older programs publish it.
func isDroppedByRename(r *history.Release, m *history.Machine, former string) bool {
	namesFormer := func(part history.Selection) bool { return slices.Contains(part.Names, former) }
	return slices.ContainsFunc(r.VersionsAndPromotions(), func(v *history.Revision) bool {
		isInstalled := v.OpenedBody != nil && v.Mark().Number == m.InstalledVersion(r.Name).Number
		return isInstalled && !v.Selects(m) && slices.ContainsFunc(v.Selection().Alternatives(), namesFormer)
	})
}

// RenameWarning returns a warning if a sync could remove the release from a machine that was just renamed, and
// otherwise "".
func RenameWarning(r *history.Release, m *history.Machine, former string) string {
	if isDroppedByRename(r, m, former) {
		return fmt.Sprintf(
			"warning: %s was published for the name %s, so the next fleet release sync removes it from %s; to keep it, publish it again for the new name",
			r.Name, former, m.Name)
	}

	return ""
}
