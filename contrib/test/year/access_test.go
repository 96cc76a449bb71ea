//go:build integration

package year

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
)

// exits runs a command that must have this exit code, and must print these texts.
func (w *world) exits(exit int, p *person, line string, texts ...string) result {
	r := w.run(p, line)
	if r.exit != exit {
		w.failf("want the exit code %d", exit)
	}
	for _, text := range texts {
		if !strings.Contains(r.screen, text) {
			w.failf("the output lacks %q", text)
		}
	}
	return r
}

func (w *world) requireContent(p *person) {
	w.rest()
	w.exits(0, p, "fleet", "Nothing needs attention.")
}

func TestStolenLaptopNeedsThreeCommands(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.add(w.newPerson("stu", student))
		w.write(mo.home, "stu.invite", "the first invitation")
		ci := w.newPerson("ci", job)
		w.add(ci)
		w.publish(ci, logger, allLoggers, "")
		w.publish(dana, logger, pilots, "")
		w.requireContent(mo)
		w.rest()
		theft := time.Now().Format(time.RFC3339)
		w.mustf(dana, "fleet label logger-2 site=den thief=yes")

		removal := w.exits(0, mo, "fleet team rm dana --distrust --since "+theft,
			"published or kept it", "signed its per-machine files", "fleet image retire logger")
		w.typeHint(mo, "fleet image retire logger")
		w.exits(0, mo, "fleet image ls", "logger", "retired")
		w.people = without(w.people, dana)
		w.rest()
		w.exits(0, mo, "fleet", "stopped health check", "is on hold")
		w.typeHint(mo, regexp.MustCompile(`fleet team add stu .*`).FindString(removal.screen))
		for _, m := range w.machines {
			w.newSecret(m)
		}
		w.add(w.newPerson("dana2", administrator))
		v := &version{release: logger, name: "fresh", selectors: []string{allLoggers}}
		w.exits(0, mo, w.publication(mo, v)+w.eachFlag(mo))
		w.versions = append(w.versions, v)
		w.requireContent(mo)
		w.exits(0, mo, "fleet release sync")
	})
}

func TestRepeatedFetchSkipsDeletedMachine(t *testing.T) {
	inWorld(t, 0, func(w *world) {
		w.begin()
		dana := w.people[0]
		fetch := " --id day --fetch /srv/data --to " + t.TempDir()
		w.run(dana, "fleet run --all"+fetch) // a simulated machine packs no files
		w.mustf(dana, "fleet delete logger-2")
		again := w.run(dana, "fleet run --all"+fetch)
		if !strings.Contains(again.screen, "storing the files") || strings.Contains(again.screen, "encryption key") {
			w.failf("want fleet to store the files of the remaining machines only")
		}
	})
}

func TestStudentRaisesNoNeedlessAlarm(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		stu := w.newPerson("stu", " --allow restart-logger --on logger-1")
		w.add(stu)
		w.exits(fault.Partial, stu, "fleet run logger-1 -- restart", "restart-logger")
		w.exits(fault.Partial, stu, "fleet run logger-2 -- restart-logger")
		w.exits(fault.NotFound, stu, "fleet --no-input sessions logger-1", "key is limited")
		w.exits(0, stu, "fleet run logger-1 -- restart-logger")
		w.requireContent(dana)

		w.switchOff(w.machines[2])
		w.add(w.newPerson("sue", " --allow restart-logger --on logger-1"))
		w.people = []*person{dana, mo}
		w.exits(0, dana, "fleet team rm sue")
		w.requireContent(dana)
		w.exits(fault.NotYet, dana, "fleet team rm stu") // the machine that is off has stu's key
		w.wakeAll()

		w.mustf(dana, "fleet run logger-1 --detach --not-before 1d --fetch /srv/data")
		w.exits(0, dana, "fleet order ls --machine logger-1", "fetch /srv/data")
		w.exits(0, mo, "fleet order ls --machine logger-1", "fetch /srv/data")
	})
}

// keyFileOf gives an administrator a person's public key.
func (w *world) keyFileOf(admin, p *person) string {
	file := w.fresh("key") + ".pub"
	w.write(admin.home, file, p.publicKey)
	return file
}

func TestStudentLearnsWhyHerKeyIsRefused(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		stu := w.newPerson("stu", student)
		w.add(stu)
		w.exits(fault.ExecFailure, stu, "fleet --no-mux exec logger-1 --via-depot -- true", "your key is limited")
		if strings.Contains(w.run(stu, "fleet --no-mux checks logger-1 --via-depot").screen, "FLEET_AGENTD") {
			w.failf("fleet offers a command that her key does not allow")
		}
		w.passDays(130)
		w.exits(fault.NeedPerson, stu, "fleet login", "fleet team add stu --until")
	})
}

func TestSyncIsOfferedOnlyIfNoneWaits(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.switchOff(w.machines[2])
		w.remove(mo)
		w.rest()
		if r := w.exits(0, dana, "fleet", "removed key", "switch on"); strings.Contains(r.screen, "team sync") {
			w.failf("fleet offers a sync, although one waits")
		}
		w.passDays(35)
		w.exits(0, dana, "fleet", "removed key: logger-3  fleet team sync")
		w.wakeAll()
		w.resolveAndVerify()
	})
}

func TestSyncHasConditionIfManyMachinesAreAway(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.machineJoins()
		w.resolveAndVerify()
		for _, m := range w.machines {
			w.switchOff(m)
		}
		w.remove(mo)
		w.exits(0, dana, "fleet", "unless the new member list is still queued for them: fleet team sync")
		w.wakeAll()
	})
}

func TestSyncHasNoConditionIfMachineLacksIt(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.switchOff(w.machines[1])
		w.switchOff(w.machines[2])
		w.remove(mo)
		w.passDays(35)
		w.mustf(dana, "fleet team sync logger-3")
		w.wake(w.machines[1])
		w.exits(0, dana, "fleet", "removed key: logger-2, logger-3  fleet team sync")
		w.wakeAll()
		w.resolveAndVerify()
	})
}

func TestRemovedKeyIsNamedForMachineOutsideTeam(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		m := &machine{device: w.newDevice(), name: "logger-4", labels: []string{moor, allLoggers}}
		w.newSecret(m)
		w.wake(m)
		line := w.cutOffApproval(dana, m)
		w.switchOff(m)
		w.people = without(w.people, mo)
		w.exits(fault.Partial, dana, "fleet team rm mo")
		w.exits(0, dana, "fleet", "removed key: logger-4", "once logger-4 is in the team: fleet team sync")
		w.wake(m)
		w.mustf(dana, "%s", line)
		w.resolveAndVerify()
	})
}

func TestSoleAdministratorRecoversOnNewLaptop(t *testing.T) { // R46
	playStory(t, func(w *world, dana, mo *person) {
		w.publish(dana, logger, allLoggers, "")
		w.exits(0, dana, "fleet team rm mo", "encrypted for your SSH key")
		w.people = without(w.people, mo)
		recovery := regexp.MustCompile(`fleet team recover .*`).FindString(w.mustf(dana, "fleet team backup").screen)
		w.rest()

		w.mustf(dana, "fleet team forget")
		w.exits(0, dana, "fleet", "a team that this computer lacks", "fleet team recover")

		for _, lost := range []string{".local", ".cache", "fleet-team"} {
			w.check(os.RemoveAll(filepath.Join(dana.home, lost)))
		}
		w.typeHint(dana, recovery)
		w.publish(dana, logger, allLoggers, "")
		w.requireContent(dana)
	})
}
