package advice

import "fleet.example/fleet/core/fault/remedy"

// deletedButRestoredItems returns the item for machines that the team deleted, but that a restore brought back at the plane. Other
// problems of a restore need no item: until the server is brought up to date, it refuses the overview with an error
// that names the fix.
func (f *Facts) deletedButRestoredItems() (items []Item) {
	if f.Team != nil && len(f.Team.RevivedMachineIDs) > 0 {
		items = append(items, machinesItem("revived", "deleted in the team, but not at the plane", f.Team.RevivedMachineIDs,
			remedy.Remove("", "delete", argOrMalformed(f.Team.RevivedMachineIDs[0])).PerformedBy(f.Caller.fullMemberToAsk()).
				Destroying("its credential and its waiting orders")))
	}
	return items
}
