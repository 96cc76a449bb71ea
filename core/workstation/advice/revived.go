package advice

import "fleet.example/fleet/core/fault/remedy"

// revived returns the item for what a restore has brought back. A restored server that is not up to date gives no overview, and
// its refusal has the step.
func (f *Facts) revived() (items []Item) {
	if f.Team != nil && len(f.Team.Revived) > 0 {
		items = append(items, about("revived", "deleted in the team, but not at the plane", f.Team.Revived,
			remedy.Remove("", "delete", word(f.Team.Revived[0])).By(f.Caller.member()).Destroying("its credential and its waiting orders")))
	}
	return items
}
