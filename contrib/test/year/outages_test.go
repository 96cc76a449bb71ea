//go:build integration

package year

import (
	"strings"
	"sync/atomic"
)

// outage takes one server away from a command that keeps running. Its methods accept nil, which means no outage.
type outage struct {
	address string
	left    atomic.Int64 // the writes to that server that still arrive
}

func (o *outage) affects(address string) bool {
	return o != nil && o.address == address && o.left.Load() < 0
}

// countWrite reports whether a write finds the server gone.
func (o *outage) countWrite(address string) bool {
	return o != nil && o.address == address && o.left.Add(-1) < 0
}

// outages cut the depot or the plane in the middle of a command. Like the restrictions, one of them ends each year.
var outages = []event{
	{"a freeze begins during an outage", 1, (*world).freezeDuringOutage},
	{"a freeze ends during an outage", 1, (*world).unfreezeDuringOutage},
	{"a window ends during an outage", 1, (*world).endWindowDuringOutage},
	{"a secret rotates during an outage", 1, (*world).rotateDuringOutage},
}

// duringOutage repeats a command, each time with a later cut, until done() says that it has stored its change. The person
// leaves it at that, so only the hints can do the rest.
func (w *world) duringOutage(p *person, line string, done func(result) bool) {
	w.run(p, "fleet whoami")
	address := pick(w, []string{planeAddress, depotAddress})
	for writes := w.dice.IntN(8); writes < 200; writes += 1 + w.dice.IntN(4) {
		w.tellf("%s is gone after %d writes", address, writes)
		w.outage = &outage{address: address}
		w.outage.left.Store(int64(writes))
		r := w.enter(p, line, 0)
		if w.outage.affects(address) {
			w.counts["cut off: "+address]++
		}
		w.outage = nil
		if done(r) {
			return
		}
	}

	w.failf("this never works: %s", line)
}

func (w *world) labelDuringOutage(p *person, words string) {
	w.duringOutage(p, "fleet label "+words, func(r result) bool {
		return strings.Contains(r.stdout, allLoggers)
	})
	w.followHints(p)
}

// awaitInWindow lets a new version for one machine wait for that machine's window. The version stays unproven meanwhile.
func (w *world) awaitInWindow() (*person, *machine, *version) {
	w.publishForAll()
	w.resolveAndVerify()
	p, m := w.anyone(administrator, member), pick(w, w.machines)
	w.mustf(p, "fleet label %s rack=9 %s", m.name, laterWindow())
	m.labels = append(m.labels, "rack=9")
	v := w.draft(logger, "rack=9")
	w.mustf(p, "%s --detach", w.publication(p, v))
	return p, m, v
}

func (w *world) freezeDuringOutage() {
	p, m, _ := w.awaitInWindow()
	w.labelDuringOutage(p, m.name+" fleet.freeze=all")
	w.wait(laterWindowOpens)
}

func (w *world) unfreezeDuringOutage() {
	p, m, v := w.awaitInWindow()
	w.mustf(p, "fleet label %s fleet.freeze=all fleet.window-", m.name)
	w.labelDuringOutage(p, m.name+" fleet.freeze-")
	w.versions = append(w.versions, v)
}

func (w *world) endWindowDuringOutage() {
	p, m, v := w.awaitInWindow()
	w.labelDuringOutage(p, m.name+" fleet.window-")
	w.versions = append(w.versions, v)
}

func (w *world) rotateDuringOutage() {
	p, m, v := w.awaitInWindow()
	w.newSecret(m)
	line := "fleet release sync logger --again " + m.name + w.eachFlag(p)
	w.duringOutage(p, line, func(r result) bool { return strings.Contains(r.screen, "the per-machine files for "+m.name+" in") })
	w.resolveAndVerify()
	w.wait(laterWindowOpens)
	w.versions = append(w.versions, v)
}
