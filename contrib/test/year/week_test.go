//go:build integration

package year

import (
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
)

func TestOrdinaryWeekEndsWithCleanOverview(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		const nightly = "fleet --strict run --all --replaces nightly -- restart-logger"
		first := w.machines[0]
		for day, work := range []func(){
			func() { w.exits(1, mo, "fleet run "+first.name+" -- false") },
			func() {
				w.stopServer()
				w.startServer()
			},
			func() { first.locked(func() { first.glitch = true }) },
			func() { w.exits(fault.Partial, dana, "fleet run --all -- false") },
			func() {
				w.switchOff(first)
				w.wake(first)
			},
			func() { w.exits(fault.Partial, mo, "fleet run -l "+allLoggers+" -- false") },
			func() {},
		} {
			work()
			w.rest()
			const badNight = 2
			if w.run(dana, nightly).worked() == (day == badNight) {
				w.failf("only night %d should fail", badNight)
			}

			if day == badNight {
				w.stepsFor(mo, "failed_orders")
			} else {
				w.requireContent(mo)
			}
			w.passDays(1)
		}

		w.rest()
		w.requireContent(dana)
		w.exits(0, dana, "fleet overview --check", "FLEET OK")
	})
}

func TestFailureThatNobodyWatchedNeedsAttention(t *testing.T) {
	playStory(t, func(w *world, dana, _ *person) {
		away := w.machines[0]
		w.switchOff(away)
		w.wait(10 * time.Minute)
		w.exits(fault.Partial, dana, "fleet run --all -- false")
		w.wake(away)
		w.rest()
		w.exits(0, dana, "fleet overview", "1 order failed")
		w.mustf(dana, "fleet order dismiss --all")
	})
}
