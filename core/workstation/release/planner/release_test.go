package planner

import (
	"fmt"

	"fleet.example/fleet/core/workstation/release/history/historytest"
)

// describeDelivery returns "NUMBER BATCH: MACHINES".
func describeDelivery(d *Delivery) string {
	kind := "first"
	if d.IsCatchUp {
		kind = "catch-up"
	} else if d.ExistingBatch != nil {
		kind = "round"
	}
	return fmt.Sprintf("%d %s: %s", d.Version.Number, kind, historytest.NamesOf(d.Machines))
}
