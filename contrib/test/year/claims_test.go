//go:build integration

package year

import (
	"strings"
	"testing"
)

// In these stories, the facts change between the signing of an order and its claim.

func TestMovedMachineDoesNotClaimFormerSecret(t *testing.T) { // R53
	playStory(t, func(w *world, dana, _ *person) {
		m := w.machines[1]
		installed, next := w.draft(tide, allLoggers), w.draft(tide, allLoggers)
		w.exits(0, dana, w.publication(dana, installed)+w.siteSecrets(dana, "old"))
		w.switchOff(m)
		w.exits(0, dana, w.publication(dana, next)+w.siteSecrets(dana, "new")+" --detach")
		w.exits(0, dana, "fleet label "+m.name+" "+coast+" --no-releases", "the plane holds these orders")

		m.labels = append(where(m.labels, func(label string) bool { return label != moor }), coast)
		w.wake(m)
		w.requireTide(m, installed, "old/"+moor)
		w.exits(0, dana, "fleet", "no longer applies")
		w.exits(0, dana, "fleet release sync")
		w.requireTide(m, next, "new/"+coast)
	})
}

func TestRenamedMachineClaimsVersionOfFormerName(t *testing.T) { // R53
	playStory(t, func(w *world, dana, _ *person) {
		m := w.machines[1]
		installed, next := w.draft(tide, m.name), w.draft(tide, m.name)
		w.exits(0, dana, strings.Replace(w.publication(dana, installed), "-l ", "", 1))
		w.switchOff(m)
		w.exits(0, dana, strings.Replace(w.publication(dana, next), "-l ", "", 1)+" --detach")
		w.exits(0, dana, "fleet rename "+m.name+" clinic")
		w.wake(m)
		w.requireTide(m, next, "")
		w.requireNoOrders(0, dana, "fleet release sync", "no machines need an order")
		w.exits(0, dana, "fleet rename clinic "+m.name)
	})
}

func TestFixOfOnlyFailingMachineKeepsHold(t *testing.T) { // R53
	playStory(t, func(w *world, dana, _ *person) {
		sick, others := w.machines[0], w.machines[1:]
		stable := w.latest(logger)
		for _, m := range others {
			w.switchOff(m)
		}

		w.exits(0, dana, w.publication(dana, w.draft(logger, allLoggers))+" --detach")
		w.rest()
		w.crash(sick)
		fix := w.draft(logger, sick.name)
		w.exits(0, dana, strings.Replace(w.publication(dana, fix), "-l ", "", 1)+" --yes")
		w.requireRunning(sick, fix)
		w.wake(others...)
		for _, m := range others {
			w.requireRunning(m, stable)
		}

		w.exits(0, dana, "fleet", "held back from")
		w.publish(dana, logger, allLoggers, "")
	})
}
