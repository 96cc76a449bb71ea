//go:build integration

package year

import (
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
)

// slips are mistakes that people make. Each year ends with one of them, so that the slip meets a long history.
var slips = []event{
	{"a flag is forgotten", 1, (*world).forgetFlag},
	{"an old pipeline is restarted", 1, (*world).restartOldPipeline},
	{"a stale name is typed", 1, (*world).typeStaleName},
	{"a rollback is repeated", 1, (*world).repeatRollback},
}

// requireNoOrders runs a mistaken command, which must end with this exit code and text, and reach no machine.
func (w *world) requireNoOrders(exit int, p *person, line, text string) {
	w.wait(time.Second)
	began := time.Now()
	w.exits(exit, p, line, text)
	if orders := w.releaseOrdersSince(p, began); len(orders) > 0 {
		w.failf("a slip has ordered %v", orders)
	}
}

// declines runs a command at which fleet must ask, and answers no.
func (w *world) declines(p *person, line, doubt string) {
	w.saysNo = true
	w.requireNoOrders(fault.Refused, p, line, doubt)
	w.saysNo = false
}

// forgetFlag promotes a version without the --except that has left one machine out of the version before.
func (w *world) forgetFlag() {
	p := w.anyone(administrator, member)
	w.publishForAll()
	frozen, pilot := w.machines[0], w.machines[1]
	w.mustf(p, "%s --except %s", w.publication(p, &version{release: logger, name: w.fresh("v"), selectors: []string{allLoggers}}), frozen.name)
	w.label(pilot, "trial=yes")
	w.publish(p, logger, "trial=yes", "")
	w.declines(p, "fleet release promote logger="+w.latest(logger).name, " on "+frozen.name)
	w.publishForAll()
}

func (w *world) restartOldPipeline() {
	w.jobComes()
	old := *w.latest(logger)
	ci := old.author
	w.publish(ci, logger, allLoggers, "")
	newer := *w.latest(logger)
	w.declines(ci, w.publication(ci, &old), "--yes")
	w.exits(0, ci, w.publication(ci, &old)+" --yes", "will be downgraded from "+newer.name+" to the earlier version "+old.name)

	p := w.anyone(administrator, member)
	w.mustf(p, "fleet release back logger")
	w.requireNoOrders(fault.Refused, ci, w.publication(ci, &old), p.name+" rolled back")
	w.mustf(p, "%s --yes", w.publication(p, &old))
	w.exits(0, ci, w.publication(ci, &newer)+" --yes")
	w.exits(0, ci, w.publication(ci, &old)+" --yes") // a member has brought it back
	w.returnTo(&old, allLoggers)
}

func (w *world) typeStaleName() {
	w.machineJoins()
	before := w.machines
	w.machineRetires()
	stale := where(before, func(m *machine) bool { return !slices.Contains(w.machines, m) })[0].name
	w.resolveAndVerify()
	w.publishForAll()
	p := w.anyone(administrator, member)
	for _, line := range []string{"release back logger %s", "release back logger --all --except %s", "release sync logger --again %s", "label %s " + pilots} {
		w.requireNoOrders(fault.NotFound, p, "fleet "+fmt.Sprintf(line, stale), stale)
	}
}

// repeatRollback takes a failed version back, which only its canary has begun. Then both commands are repeated.
func (w *world) repeatRollback() {
	w.jobComes()
	ci := w.latest(logger).author
	w.publishForAll()
	broken := w.publication(ci, &version{release: logger, name: w.fresh("v") + brokenSuffix, selectors: []string{allLoggers}})
	w.exits(fault.Partial, ci, broken)
	p := w.anyone(administrator, member)
	w.exits(0, p, "fleet release back logger", ": 1 ok, 0 failed")
	w.requireNoOrders(0, p, "fleet release sync", "no machines need an order")
	w.requireContent(p)
	w.declines(p, "fleet release back logger", "already rolled back")
	w.requireNoOrders(fault.Refused, ci, broken, p.name+" rolled back")
}
