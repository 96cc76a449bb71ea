//go:build integration

package year

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// This file has the stories that only a few seeds draw.

func playStory(t *testing.T, story func(w *world, dana, mo *person)) {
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

func TestJobPublishesAfterRestoreHasLostItsPilot(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.jobComes()
		pilot := w.awake(pilots)
		w.backUp()
		w.publish(w.anyone(job), logger, pilots, "")
		w.restoreFrom(w.server.backups[1], []*person{dana})
		if w.counts["shown: release_stopped"]+w.counts["shown: release_ahead"] > 0 || w.wanted(logger, pilot).keptBy == nil {
			w.failf("the restore has needed more than one command")
		}
		w.machineJoins()
		w.resolveAndVerify()
		w.publish(w.anyone(job), logger, pilots, "")
	})
}

func TestHintsBringBackLostPromotionAndSecret(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.pilot()
		w.backUp()
		w.promote()
		pilot := w.awake(pilots)
		w.newSecret(pilot)
		w.publish(mo, logger, pilots, w.eachFlag(mo))
		w.restoreFrom(w.server.backups[1], []*person{dana})
		if !slices.Contains(w.latest(logger).selectors, allLoggers) {
			w.failf("the hints have not repeated the promotion")
		}
		w.jobComes()
	})
}

func TestJobPublishesWhileTeamChanges(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		ci := w.newPerson("ci", job)
		w.add(ci)
		noise := make([]byte, largeUpload)
		rand.Read(noise)
		w.write(ci.home, "noise", string(noise))
		before := w.bytesInDepot()
		removal := result{exit: exitKilled}
		w.duringUpload = func() {
			removal = w.enter(dana, "fleet team rm mo", 0)
			w.check(os.Chdir(ci.home))
		}

		v := &version{release: logger, name: w.fresh("v"), selectors: []string{allLoggers}}
		if w.enter(ci, w.publication(ci, v)+" --file noise", 0).exit != 0 || !removal.worked() {
			w.failf("one of the two commands has failed")
		}

		if n := w.bytesInDepot() - before; n >= 2*largeUpload {
			w.failf("the depot has grown by %d bytes, so it keeps the refused upload", n)
		}
		w.versions = append(w.versions, v)
	})
}

func TestJobIsToldWhoEndsGap(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.jobComes()
		w.loseInDepot(func() {
			w.publishForAll()
			w.publishTide()
		})

		ci := w.anyone(job)
		r := w.run(ci, w.publication(ci, &version{release: logger, name: "next", selectors: []string{allLoggers}}))
		hint := regexp.MustCompile(`dana.*: (fleet .*)`).FindStringSubmatch(r.screen)
		if r.worked() || hint == nil || w.run(ci, hint[1]).worked() {
			w.failf("the gap does not stop the job, or fleet names no member")
		}
		w.typeHint(dana, hint[1])
		w.typeHint(mo, "fleet release sync tide --accept-gap")
		w.typeHint(mo, "fleet release rm tide") // only a machine still has it
		w.resolveAndVerify()
		w.programCrashes()
	})
}

func TestHintsRepeatLostBack(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.publishForAll()
		bad := w.latest(logger).name
		w.backUp()
		w.takeBack()
		w.restoreFrom(w.server.backups[1], []*person{dana})
		w.machineJoins()
		w.resolveAndVerify()
		if w.latest(logger).name == bad {
			w.failf("new machines get the version that was taken back")
		}
	})
}

func TestHintsRepeatLostBackBesideLostPilot(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.publishForAll()
		w.backUp()
		w.takeBack()
		w.pilot()
		w.restoreFrom(w.server.backups[1], []*person{dana, mo})
		w.machineJoins()
		w.flash(w.matching(pilots)[0])
		w.resolveAndVerify()
	})
}

func TestHintsRepeatLostBackOfTwoSitesBesideLostPilot(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.label(w.machines[1], pilots) // its site has another machine, without which the hint would miss the site
		w.publish(dana, logger, moor, "")
		both := w.latest(logger)
		w.mustf(dana, "fleet release promote logger=%s -l %s", both.name, coast)
		both.selectors = append(both.selectors, coast)
		w.rest()
		w.backUp()
		w.takeBack()
		w.pilot()
		w.restoreFrom(w.server.backups[1], []*person{dana, mo})
		w.flash(w.matching(pilots)[0])
		w.resolveAndVerify()
	})
}

func TestLostSecretsComeBeforeLostVersionThatFails(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		for _, m := range w.machines {
			w.newSecret(m)
		}
		w.publish(mo, logger, allLoggers, w.eachFlag(mo))
		w.openServer(w.replaceServer(w.server.backups[0]), []*person{dana, mo})
		w.crash(w.machines[0])
		w.resolveAndVerify()
	})
}

func TestHintsBringBackLostSecretsBeforeAddingOne(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.newSecret(w.machines[0])
		w.publish(mo, logger, allLoggers, w.eachFlag(mo))
		w.machineJoins()
		w.resolveAndVerify()
		w.restoreFrom(w.server.backups[0], []*person{dana, mo})
		if w.counts["hint: release_each_lost"] == 0 || w.counts["hint: replace"] > 0 {
			w.failf("fleet has not asked for the lost secret first")
		}
	})
}

func TestMachineThatRestoreHasLostNeedsNoSync(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.personComes()
		w.remove(w.people[2])
		w.backUp()
		w.machineJoins()
		w.openServer(w.replaceServer(w.server.backups[1]), []*person{dana, mo})
		w.rest()
		if r := w.exits(0, dana, "fleet", "not at the plane: "+w.machines[3].name); strings.Contains(r.screen, "team sync") {
			w.failf("fleet offers a sync, which does not reach the machine")
		}
		w.resolveAndVerify()
	})
}

func TestHeldPilotDoesNotKeepSecretFromNewMachine(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.publish(mo, logger, pilots, "")
		w.publish(dana, logger, allLoggers, "")
		w.people = without(w.people, mo)
		w.mustf(dana, "fleet team rm mo --keep-releases=false")
		w.requireContent(dana)
		w.write(dana.home, "secrets/later", "later/1")
		w.exits(0, dana, "fleet release sync logger"+w.eachFlag(dana), "added")
	})
}

func TestHintReplacesAllChangedSecretsAndAddsNewOne(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.newSecret(w.machines[0])
		w.newSecret(w.machines[1])
		w.write(dana.home, "secrets/later", "later/1")
		refusal := w.enter(dana, "fleet release sync logger"+w.eachFlag(dana), 0)
		w.typeHint(dana, regexp.MustCompile(`fleet release sync .*`).FindString(refusal.screen))
		w.requireContent(mo)
		got := w.newDir("got")
		w.mustf(mo, "fleet release get logger --entries '%s'", got)
		if !exists(got, "each/later") {
			w.failf("the hint has not added the new secret")
		}
	})
}

func TestVersionNeedsLostFirstSecrets(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.publishTide()
		w.loseInDepot(func() { w.publish(mo, tide, coast, w.eachFlag(mo)) })
		w.typeHint(dana, "fleet release sync tide --accept-gap")
		if !strings.Contains(w.run(dana, "fleet overview --json").screen, "release_each_lost") {
			w.failf("fleet does not ask for the secrets")
		}
		if w.run(dana, w.publication(dana, &version{release: tide, name: "next", selectors: []string{coast}})).worked() {
			w.failf("a version runs without its secrets")
		}
		w.publish(dana, tide, coast, w.eachFlag(dana))
		w.resolveAndVerify()
	})
}

func TestMemberEndsGapThatOnlyAnotherComputerSees(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.typeHint(mo, "fleet release ls")
		lost := time.Now().UnixMilli()
		w.check(filepath.WalkDir(mo.home, func(path string, entry os.DirEntry, err error) error {
			if err != nil || entry.Name() != "releases.json" {
				return err
			}
			return os.WriteFile(path, fmt.Appendf(nil, `{"logger": %d, "tide": %[1]d}`, lost), 0o600)
		}))

		for _, release := range []string{logger, tide} {
			if w.run(mo, "fleet release sync "+release).worked() {
				w.failf("the gap does not stop %s", release)
			}
			w.typeHint(dana, "fleet release sync "+release+" --accept-gap")
			if strings.Contains(w.run(mo, "fleet release sync --json "+release).screen, "release_missing") {
				w.failf("the gap still stops %s", release)
			}
			w.publish(mo, release, coast, "")
		}
	})
}

// loseInDepot returns the depot alone to its state before a change.
func (w *world) loseInDepot(change func()) {
	w.backUp()
	earlier := filepath.Join(w.dir, "earlier-depot")
	w.check(copyTree(w.server.depotDir, earlier))
	change()
	w.stopServer()
	w.server.depotDir = earlier
	w.startServer()
	w.forgetSince(w.server.backups[1])
}

func (w *world) bytesInDepot() (sum int64) {
	w.check(filepath.Walk(w.server.depotDir, func(_ string, info os.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			sum += info.Size()
		}
		return err
	}))
	return sum
}

// countInDepot returns how many of the depot's files contain a text. An object's file begins with the object's name.
func (w *world) countInDepot(text string) (count int) {
	w.check(filepath.WalkDir(w.server.depotDir, func(path string, entry os.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		if strings.Contains(string(content), text) {
			count++
		}
		return err
	}))
	return count
}
