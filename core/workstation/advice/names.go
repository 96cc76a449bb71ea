package advice

import (
	"fmt"
	"maps"
	"slices"

	"fleet.example/fleet/core/fault/remedy"
)

// contestedNames reports the names that several of the team's machines claim, as after an unfinished move to a new host.
func (f *Facts) contestedNames() (items []Item) {
	if f.Team.Unsaved > 0 { // a rename may be among them
		return nil
	}

	who := f.Caller.manager("")
	for _, name := range firstFew(slices.Sorted(maps.Keys(f.Team.Contested))) {
		ids := f.Team.Contested[name]
		holder, other := word(ids[0]), word(ids[1])
		items = append(items, Item{
			Kind:     "contested_name",
			Problem:  fmt.Sprintf("%d machines claim the name %s: %s", len(ids), name, someNames(ids, len(ids))),
			Machines: ids,
			Steps: f.afterPull(
				remedy.Fix("if you need both", "rename", other, "NAME").WithPlaceholder().PerformedBy(who),
				remedy.Remove("if "+other+" is the successor, give it the labels that it needs, and rename it to "+word(name)+" after you run",
					"delete", holder).PerformedBy(who).
					Destroying("the old machine's labels, events, waiting orders and access")),
		})
	}

	return items
}
