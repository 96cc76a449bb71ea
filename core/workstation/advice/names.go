package advice

import (
	"fmt"
	"maps"
	"slices"

	"fleet.example/fleet/core/fault/remedy"
)

// nameConflictItems reports the names that several of the team's machines claim, as after an unfinished move to a new host.
func (f *Facts) nameConflictItems() (items []Item) {
	if f.Team.UnsignedChanges > 0 { // a rename may be among them
		return nil
	}

	who := f.Caller.machineManagerToAsk("")
	for _, name := range firstFew(slices.Sorted(maps.Keys(f.Team.IDsByContestedName))) {
		ids := f.Team.IDsByContestedName[name]
		holder, other := argOrMalformed(ids[0]), argOrMalformed(ids[1])
		items = append(items, Item{
			Kind:     "contested_name",
			Problem:  fmt.Sprintf("%d machines claim the name %s: %s", len(ids), name, summarizeNames(ids, len(ids))),
			Machines: ids,
			Steps: f.prependPullStep(
				remedy.Fix("if you need both", "rename", other, "NAME").WithPlaceholder().PerformedBy(who),
				remedy.Remove("if "+other+" is the successor, give it the labels that it needs, and rename it to "+argOrMalformed(name)+" after you run",
					"delete", holder).PerformedBy(who).
					Destroying("the old machine's labels, waiting orders and access")),
		})
	}

	return items
}
