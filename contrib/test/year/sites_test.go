package year

import (
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
)

// This file has the stories in which freezes, windows, secrets and rollbacks meet.

func TestBackToNamedVersionAbortsFailedVersion(t *testing.T) { // R53
	playStory(t, func(w *world, dana, _ *person) {
		first := w.latest(logger)
		w.jobComes()
		ci := w.anyone(job)
		for _, c := range []struct {
			to     *version
			orders int
		}{{w.latest(logger), 1}, {first, len(w.machines)}} {
			broken := w.publication(ci, &version{release: logger, name: w.fresh("v") + brokenSuffix, selectors: []string{allLoggers}})
			w.exits(fault.Partial, ci, broken)
			w.rest()
			began := time.Now()
			w.exits(0, dana, "fleet release back logger --all --to "+c.to.name)
			if orders := w.releaseOrdersSince(dana, began); len(orders) != c.orders {
				w.failf("want %d orders, got %v", c.orders, orders)
			}
			w.requireNoOrders(fault.Refused, ci, broken, "dana has taken back")
		}
		w.returnTo(first, allLoggers)
	})
}
