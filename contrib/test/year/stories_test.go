package year

import (
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/tier"
)

// This file has the stories that only a few seeds draw.

func playStory(t *testing.T, story func(w *world, dana, mo *person)) {
	tier.Slow(t)
	inWorld(t, 0, func(w *world) {
		w.begin()
		story(w, w.people[0], w.people[1])
		w.verify()
	})
}

func TestHintsFinishKilledApproval(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		m := w.machines[0]
		old := m.id()
		w.switchOff(m)
		m.device = w.newDevice()
		w.wake(m)
		for at := 1; len(w.records(mo)) == len(w.machines); at++ {
			if w.enter(dana, "fleet approve "+m.console()+" --replace --name "+m.name, at).exit != exitKilled {
				w.failf("the approval has ended before the plane had the machine")
			}
			w.wait(time.Second) // the plane finishes the last request
		}
		w.mustf(mo, "fleet delete %s", old)
		w.followHints(mo)
	})
}

func TestRestoreGetsReplacementThatOnlyColleagueKnows(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.people = []*person{dana}
		w.flashAgain()
		w.people = []*person{mo, dana}
		w.restoreFrom(w.server.backups[0], w.people)
	})
}
