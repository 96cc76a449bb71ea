//go:build integration

package year

import (
	"crypto/rand"
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/rmtree"
)

// This file has the stories in which freezes, windows, secrets and rollbacks meet.

// laterWindow returns a label whose window opens in two hours, and is open after laterWindowOpens.
func laterWindow() string {
	opens := time.Now().UTC().Add(2 * time.Hour)
	return "fleet.window=" + opens.Format("1504-") + opens.Add(2*time.Hour).Format("1504")
}

const laterWindowOpens = 3 * time.Hour

// draft returns a version that the model does not have yet.
func (w *world) draft(release, selector string) *version {
	return &version{release: release, name: w.fresh("v"), selectors: []string{selector}}
}

// siteSecrets gives a person a secret for each site, such as "old/site=coast". It returns the flag for them.
func (w *world) siteSecrets(p *person, age string) string {
	for _, site := range []string{coast, moor} {
		w.write(p.home, age+"/secrets/"+site, age+"/"+site)
	}
	return " --each " + age + "/secrets"
}

func (w *world) requireTide(m *machine, v *version, secret string) {
	w.rest()
	if got := m.program(tide); got.version != v.name || got.secret != secret {
		w.failf("%s should run %s with the secret %s, and has %+v", m.name, v.name, secret, got)
	}
}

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
			w.requireNoOrders(fault.Refused, ci, broken, "dana rolled back")
		}

		w.returnTo(first, allLoggers)
	})
}

func TestMachineThatMovesDuringPilotGetsItsSecret(t *testing.T) { // R53
	playStory(t, func(w *world, dana, _ *person) {
		pilot, moved := w.machines[0], w.machines[1]
		w.label(pilot, pilots)
		stable, beta := w.draft(tide, allLoggers), w.draft(tide, pilots)
		w.exits(0, dana, w.publication(dana, stable)+w.siteSecrets(dana, "old"))
		w.exits(0, dana, w.publication(dana, beta)+w.siteSecrets(dana, "new"))
		w.label(moved, coast)
		w.requireTide(moved, stable, "old/"+coast)
		w.exits(0, dana, "fleet release promote tide="+beta.name)
		w.requireTide(moved, beta, "new/"+coast)
		w.requireNoOrders(0, dana, "fleet release sync", "no machines need an order")
		w.exits(0, dana, "fleet release back tide")
		w.requireTide(moved, stable, "new/"+coast)
	})
}

func TestEndOfFreezeRestoresOrdersOfUnprovenVersion(t *testing.T) { // R53
	playStory(t, func(w *world, dana, _ *person) {
		w.exits(0, dana, "fleet label --all "+laterWindow())
		v := w.draft(logger, allLoggers)
		w.exits(0, dana, w.publication(dana, v)+" --detach")
		w.exits(0, dana, "fleet label --all fleet.freeze=all", "cancel "+v.name)
		w.requireNoOrders(0, dana, "fleet label --all fleet.freeze=logger", "")
		w.exits(0, dana, "fleet label --all fleet.freeze-", "-> "+v.name, "in the window")
		w.wait(laterWindowOpens)
		w.versions = append(w.versions, v)
		w.requireContent(dana)
	})
}

func TestNewSecretDoesNotWaitForUpdate(t *testing.T) { // R53
	playStory(t, func(w *world, dana, _ *person) {
		m := w.machines[1]
		installed, next := w.draft(tide, allLoggers), w.draft(tide, allLoggers)
		w.exits(0, dana, w.publication(dana, installed)+w.siteSecrets(dana, "old"))
		w.label(m, laterWindow())
		w.exits(0, dana, w.publication(dana, next)+" --detach")
		w.requireTide(m, installed, "old/"+moor)
		w.exits(0, dana, "fleet release sync tide --again "+m.name+w.siteSecrets(dana, "new"))
		w.requireTide(m, installed, "new/"+moor)
		w.label(m, coast)
		w.requireTide(m, installed, "old/"+coast)
		w.requireNoOrders(0, dana, "fleet release sync", "no machines need an order")
		w.wait(laterWindowOpens)
		w.requireTide(m, next, "old/"+coast)
	})
}

func TestJobPatchesOnlyItsOwnFiles(t *testing.T) { // R53
	playStory(t, func(w *world, dana, _ *person) {
		ci, other := w.newPerson("ci", job), w.newPerson("other", job)
		w.add(ci)
		w.add(other)
		noise := make([]byte, 128<<10)
		rand.Read(noise)

		for _, c := range []struct {
			by      *person
			patches bool
		}{{dana, false}, {ci, false}, {ci, true}, {other, false}, {dana, true}} {
			w.check(rmtree.Remove(filepath.Join(ci.home, ".local"))) // only the invitation outlasts a container
			w.write(c.by.home, "noise", string(noise))
			v := w.draft(logger, allLoggers)
			before := w.countInDepot(".patch-0")
			w.exits(0, c.by, w.publication(c.by, v)+" --file noise")
			if patches := w.countInDepot(".patch-0") > before; patches != c.patches {
				w.failf("%s has made a patch for %s: %v", c.by.name, v.name, patches)
			}
			w.versions = append(w.versions, v)
		}

		if w.run(ci, "fleet release get logger got --entries").worked() || exists(ci.home, "got/noise") {
			w.failf("the invitation of a job opens a member's version")
		}
	})
}

func TestReplacementGetsFrozenVersion(t *testing.T) { // R53
	playStory(t, func(w *world, dana, _ *person) {
		m, kept := w.machines[0], w.latest(logger)
		w.exits(0, dana, "fleet label "+m.name+" fleet.freeze=all")
		w.publish(dana, logger, allLoggers, "")
		w.exits(0, dana, w.publication(dana, w.draft(tide, allLoggers)), m.name+": frozen at no version")
		w.flash(m)
		w.followHints(dana)
		w.requireKept(m, kept)
		if has := m.program(tide).version; has != "" {
			w.failf("the frozen machine has tide=%s", has)
		}

		w.unlabel(m, "fleet.freeze")
		w.rest()
	})
}

func TestRollbackCanLeaveWindowAfterwards(t *testing.T) { // R53
	playStory(t, func(w *world, dana, _ *person) {
		m, first := w.machines[0], w.latest(logger)
		w.publish(dana, logger, allLoggers, "")
		w.label(m, laterWindow())
		w.exits(0, dana, "fleet release back logger --detach", "add --window any")
		w.rest()
		const hurry = "fleet release back logger --window any"
		w.saysNo = true
		w.exits(fault.Refused, dana, hurry, "--window overrides fleet.window on "+m.name)

		w.saysNo = false
		w.exits(0, dana, hurry)
		w.exits(fault.Refused, dana, hurry, "already rolled back")
		w.returnTo(first, allLoggers)
	})
}
