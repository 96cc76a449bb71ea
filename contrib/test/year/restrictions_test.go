//go:build integration

package year

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
)

// restrictions keep a machine from changing. Each year ends with one of them. They are not in the deck, because another card
// would change the story of every seed.
var restrictions = []event{
	{"a machine is frozen", 1, (*world).freeze},
	{"a machine has a window", 1, (*world).awaitWindow},
	{"a frozen machine gets a hotfix", 1, (*world).hotfix},
}

// requireKept checks that a machine runs a version, and that fleet has no objection.
func (w *world) requireKept(m *machine, v *version) {
	p := w.anyone(administrator, member)
	w.requireNoOrders(0, p, "fleet release sync", "no machines need an order")
	w.requireContent(p)
	w.requireRunning(m, v)
}

// restrict gives a machine a label, and the other machines a new version. It returns the version that the machine keeps.
func (w *world) restrict(m *machine, label string) *version {
	w.publishForAll()
	w.resolveAndVerify()
	kept := w.latest(logger)
	if w.oneIn(2) {
		w.label(m, label)
		w.publishForAll()
	} else { // the label meets a waiting order
		w.switchOff(m)
		w.publishForAll()
		w.label(m, label)
		w.wake(m)
	}

	w.requireKept(m, kept)
	return kept
}

func (w *world) unlabel(m *machine, key string) result {
	m.labels = where(m.labels, func(label string) bool { return !strings.HasPrefix(label, key+"=") })
	return w.mustf(w.anyone(administrator, member), "fleet label %s %s-", m.name, key)
}

func (w *world) freeze() {
	m := pick(w, w.machines)
	kept := w.restrict(m, "fleet.freeze="+pick(w, []string{logger, "all"}))
	pick(w, []func(){w.publishForAll, w.takeBack, w.publishBroken})()
	w.crash(m)
	w.followHints(w.anyone(administrator, member))
	w.requireKept(m, kept)
	w.unlabel(m, "fleet.freeze")
	w.rest()
	w.requireRunning(m, w.latest(logger, m))
}

func (w *world) hotfix() {
	m := pick(w, w.machines)
	w.restrict(m, "fleet.freeze="+logger)
	fix := &version{release: logger, name: w.fresh("fix"), selectors: []string{m.name}}
	p := w.publisher()
	w.exits(0, p, strings.Replace(w.publication(p, fix), "-l ", "", 1), "overrides the freeze")
	w.requireKept(m, fix)
	if w.countInDepot(`"replaces":[`) == 0 {
		w.failf("the hotfix does not keep the version that %s had", m.name)
	}

	hint := regexp.MustCompile(`fleet release back logger .*`).FindString(w.unlabel(m, "fleet.freeze").screen)
	if hint == "" {
		w.failf("fleet does not say how %s leaves its hotfix", m.name)
	}

	w.typeHint(w.anyone(administrator, member), hint)
	w.requireKept(m, w.latest(logger))
}

// awaitWindow draws a weekday that is further away than a daily window may take.
func (w *world) awaitWindow() {
	m := pick(w, w.machines)
	days := 5 + w.dice.IntN(2)
	opens := time.Now().UTC().AddDate(0, 0, days)
	kept := w.restrict(m, "fleet.window="+opens.Format("Mon.1504-")+opens.Add(6*time.Hour).Format("1504"))
	p := w.anyone(administrator, member)
	w.exits(0, p, "fleet show "+m.name, "(UTC+00:00), opens "+opens.Local().Format("Mon 2006-01-02 15:04"))
	w.exits(fault.Partial, p, "fleet run "+m.name+" --reboot --expires 1d -- restart-logger", "no order was created because it would expire")
	w.passDays(days - 1)
	w.requireKept(m, kept)
	w.passDays(1)
	w.requireRunning(m, w.latest(logger))
}

func TestFrozenMachineOutlastsManyVersionsAndTheirAuthor(t *testing.T) { // R53
	playStory(t, func(w *world, dana, _ *person) {
		w.jobComes()
		m, kept := w.machines[0], w.latest(logger)
		w.label(m, "fleet.freeze=all")
		for range 3 {
			w.publish(dana, logger, allLoggers, "")
		}

		w.passDays(65)
		w.remove(kept.author)
		w.followHints(dana)
		w.requireKept(m, kept)
		w.unlabel(m, "fleet.freeze")
		w.rest()
	})
}
