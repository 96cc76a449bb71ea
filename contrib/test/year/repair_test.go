//go:build integration

package year

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
)

// crash lets the logger on a machine fail until it is installed again, and waits for the alarm.
func (w *world) crash(m *machine) {
	w.tellf("logger crashes on %s, until it is installed again", m.name)
	crashed := m.program(logger)
	crashed.crashed = true
	m.locked(func() { m.programs[logger] = crashed })
	w.wait(4 * time.Minute) // a check must fail three times
}

// typeStep types the command that fleet prints after these words.
func (w *world) typeStep(p *person, words string) {
	screen := w.exits(0, p, "fleet", words).screen
	w.typeHint(p, regexp.MustCompile(words + `.*: (fleet .*)`).FindStringSubmatch(screen)[1])
	w.rest()
}

func (w *world) requireRunning(m *machine, v *version) {
	if got := m.program(logger); got.version != v.name || got.crashed {
		w.failf("%s should run %s, and has %+v", m.name, v.name, got)
	}
}

func TestRepairsNeedNotWaitForTheNight(t *testing.T) { // R51
	playStory(t, func(w *world, dana, mo *person) {
		stable := w.latest(logger)
		w.publish(dana, logger, pilots, "")
		beta := w.latest(logger)
		night := time.Now().Add(2*time.Hour).Format("15:04-") + time.Now().Add(3*time.Hour).Format("15:04")
		w.mustf(dana, "fleet release promote logger=%s --window %s", beta.name, night)
		m := where(w.machines, func(m *machine) bool { return !beta.selects(m) })[0]
		w.crash(m)
		w.typeStep(mo, "once more")
		w.requireRunning(m, stable)

		w.wait(3 * time.Hour)
		beta.selectors = append(beta.selectors, allLoggers)
		w.requireRunning(m, beta)
		w.switchOff(m)
		w.machines = without(w.machines, m)
		w.enroll(m, " --replace --with-each")
		w.machines = append(w.machines, m)
		w.rest()
		w.typeStep(mo, "outside its window")
		w.requireRunning(m, beta)
		w.resolveAndVerify()
	})
}

func TestHintTakesBackBetaThatCrashesLate(t *testing.T) { // R53
	playStory(t, func(w *world, dana, mo *person) {
		w.publish(dana, logger, pilots, "")
		good := w.latest(logger)
		w.publish(dana, logger, pilots, "")
		bad := w.latest(logger)
		w.mustf(dana, "fleet release promote logger=%s", good.name)
		good.selectors = append(good.selectors, allLoggers)
		for _, m := range w.matching(pilots) {
			w.crash(m)
		}

		w.exits(fault.Refused, mo, "fleet release promote logger="+bad.name)
		w.exits(fault.Usage, mo, "fleet release back logger")
		w.typeStep(mo, "if the version is the cause")
		bad.takenBack = true
		w.requireContent(mo)
	})
}

func TestBackStepsOverVersionsOfRemovedKey(t *testing.T) { // R53
	playStory(t, func(w *world, dana, mo *person) {
		trusted := w.latest(logger)
		w.jobComes()
		ci := w.anyone(job)
		w.publish(ci, logger, allLoggers, "")
		w.mustf(dana, "fleet team rm %s --keep-releases=false", ci.name)
		w.mustf(mo, "fleet release back logger")
		w.returnTo(trusted, allLoggers)
		w.requireContent(mo)
	})
}

func TestDeletionOffersUninstallOnlyWhereItIsSafe(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		flashed, retired := w.machines[0], w.machines[1]
		old := flashed.id()
		w.flash(flashed)
		if r := w.exits(0, mo, "fleet delete "+old, "was replaced by"); strings.Contains(r.screen, "uninstall") {
			w.failf("the hint would remove the agent of the new disk")
		}
		w.exits(0, mo, "fleet delete "+retired.name, "fleet uninstall "+retired.id()+" --or-order")
		w.machines = without(w.machines, retired)
		w.resolveAndVerify()
	})
}

func TestDeletionKnowsReplacementThatRestoreHasLost(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.machineJoins()
		w.resolveAndVerify()
		old := w.machines[3].id()
		w.flash(w.machines[3])
		w.openServer(w.replaceServer(w.server.backups[0]), []*person{dana, mo})
		w.exits(0, dana, "fleet delete "+old, "was replaced by")
		w.resolveAndVerify()
	})
}

func TestFailedPilotOfRetiredMachineNeedsNoDecision(t *testing.T) { // R53
	playStory(t, func(w *world, dana, mo *person) {
		w.jobComes()
		ci := w.anyone(job)
		pilot := w.awake(pilots)
		w.run(ci, w.publication(ci, &version{release: logger, name: "beta" + brokenSuffix, selectors: []string{pilots}}))
		w.switchOff(pilot)
		w.machines = without(w.machines, pilot)
		w.mustf(dana, "fleet delete %s", pilot.name)
		w.publish(ci, logger, allLoggers, "")
		w.passDays(35)
		w.requireContent(dana)
	})
}

func TestHintsFreeMachineThatHasOnlyLostVersion(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		moved := w.machines[1]
		w.label(moved, coast)
		w.publish(mo, tide, coast, "")
		w.switchOff(moved)
		w.label(moved, moor)
		w.openServer(w.replaceServer(w.server.backups[0]), []*person{dana, mo})
		w.wakeAll()
		w.resolveAndVerify()
		w.remove(mo)
		w.resolveAndVerify()
	})
}

func TestFormerPilotThatHasGoneBackNeedsNoAttention(t *testing.T) { // R53
	playStory(t, func(w *world, dana, mo *person) {
		w.pilot()
		w.takeBack()
		w.label(w.matching(pilots)[0], "ring=stable")
		w.requireContent(mo)
	})
}

func TestJobCannotRepeatVersionThatItsCanaryHasLeft(t *testing.T) { // R53
	playStory(t, func(w *world, dana, _ *person) {
		w.jobComes()
		ci := w.anyone(job)
		w.switchOff(w.machines[1])
		w.switchOff(w.machines[2])
		broken := w.publication(ci, &version{release: logger, name: "next" + brokenSuffix, selectors: []string{allLoggers}})
		w.exits(fault.Partial, ci, broken)
		w.exits(0, dana, "fleet release back logger "+w.machines[0].name)
		w.requireNoOrders(fault.Refused, ci, broken, "dana rolled back")
	})
}
