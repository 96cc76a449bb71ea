package advice

import "fleet.example/fleet/core/fault/remedy"

// revived returns the item for machines that the team deleted, but that a restore brought back at the plane. Other
// problems of a restore need no item: until the server is brought up to date, it refuses the overview with an error
// that names the fix.
func (f *Facts) revived() (items []Item) {
	if f.Team != nil && len(f.Team.Revived) > 0 {
		items = append(items, about("revived", "deleted in the team, but not at the plane", f.Team.Revived,
			remedy.Remove("", "delete", word(f.Team.Revived[0])).PerformedBy(f.Caller.member()).Destroying("its credential and its waiting orders")))
	}
	return items
}
