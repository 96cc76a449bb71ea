//go:build integration

package year

import (
	"testing"
)

// deletePilotOfJob lets a job publish a version for one machine. A person then deletes that machine.
func (w *world) deletePilotOfJob(p *person) {
	pilot := w.awake(pilots)
	w.publish(w.anyone(job), logger, pilots, "")
	w.switchOff(pilot)
	w.machines = without(w.machines, pilot)
	w.exits(0, p, "fleet delete "+pilot.name)
}

func TestVersionStaysGoodAfterItsOnlyMachineIsDeleted(t *testing.T) { // R53
	playStory(t, func(w *world, dana, mo *person) {
		w.jobComes()
		w.deletePilotOfJob(dana)
		w.label(w.machines[0], pilots)
		w.requireContent(mo)
	})
}

func TestOnlyDistrustReopensRecordedVersion(t *testing.T) { // R53
	for flag, want := range map[string]string{"--keep-releases=false": "Nothing needs attention", "--distrust": "no machine catches up with logger"} {
		t.Run(flag, func(t *testing.T) {
			playStory(t, func(w *world, dana, mo *person) {
				w.jobComes()
				w.deletePilotOfJob(mo)
				w.people = without(w.people, mo)
				w.mustf(dana, "fleet team rm mo %s", flag)
				w.rest()
				w.exits(0, dana, "fleet", want)
			})
		})
	}
}
