//go:build integration

package year

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	moor = "site=moor"
	// mayBeSilent lets a machine sleep through many events, because nobody is told to wake it.
	mayBeSilent = "fleet.silence=365d"
	// fewestMachines leaves one machine on while another sleeps.
	fewestMachines = 3
)

func (w *world) newDevice() *device {
	d := &device{serial: w.fresh("SN-"), data: filepath.Join(w.newDir("device"), "agent"), image: w.image,
		programs: map[string]program{}, sessions: map[string]*session{}}
	w.check(os.Mkdir(d.data, 0o700))
	w.devices = append(w.devices, d)
	return d
}

// enroll gives a machine a new device, by an approval or by an admission.
func (w *world) enroll(m *machine, flags string) {
	p := w.anyone(administrator, member)
	d := w.newDevice()
	if m.device != nil {
		d.serial = m.serial
	}
	if w.latest(logger) == nil || !w.oneIn(3) { // people forget this flag
		flags += " --with-each"
	}

	d.glitch = w.latest(logger) != nil && w.oneIn(5)
	if w.oneIn(3) {
		w.admit(p, d, m.name, flags)
	} else {
		w.approve(p, d, m.name, flags)
	}

	m.device = d
	m.joined = time.Now()
	w.rest()
	d.takeGlitch()
}

func (w *world) admit(p *person, d *device, name, flags string) {
	out := w.fresh("admissions")
	file := filepath.Join(out, name+".admission")
	w.carryOut(change{by: p, line: "fleet admit " + name + flags + " --out " + out,
		suffices: func() bool { return exists(p.home, file) }})
	admission, err := join.ParseAdmission([]byte(w.read(p.home, file)))
	w.check(err)
	w.tellf("a new disk boots with that admission")
	d.admission = admission
	d.switchOn(w.network)
}

func (w *world) approve(p *person, d *device, name, flags string) {
	w.tellf("a new disk boots")
	d.switchOn(w.network)
	w.wait(time.Second)
	w.carryOut(change{by: p, line: "fleet approve " + d.console() + " --name " + name + flags,
		suffices: func() bool {
			w.rest()
			return w.oneIn(2) && d.id() != ""
		}})
}

func (m *machine) labelFlags() string { return " --label " + strings.Join(m.labels, " --label ") }

func (w *world) addMachine(labels ...string) {
	m := &machine{name: w.fresh("logger-"), labels: append(labels, allLoggers)}
	w.newSecret(m)
	if w.latest(logger) != nil && !w.oneIn(3) { // people forget this step
		p := w.anyone(administrator, member)
		w.mustf(p, "fleet release sync logger%s", w.eachFlag(p))
	}
	w.enroll(m, m.labelFlags())
	w.machines = append(w.machines, m)
}

func (w *world) machineJoins() { w.addMachine(pick(w, []string{coast, moor})) }

// machineJoinsDuringPilot settles at once, because the next version for all machines would hide that the new one has none.
func (w *world) machineJoinsDuringPilot() {
	w.pilot()
	w.machineJoins()
	w.resolveAndVerify()
}

// flashAgain leaves the record of the old disk to fleet's hints.
func (w *world) flashAgain() { w.flash(pick(w, w.machines)) }

func (w *world) flash(m *machine) {
	w.switchOff(m)
	w.machines = without(w.machines, m)
	w.enroll(m, " --replace")
	w.machines = append(w.machines, m)
}

func (w *world) machineRetires() {
	if len(w.machines) <= fewestMachines {
		w.machineJoins()
	}
	m := pick(w, w.machines)
	w.switchOff(m)
	w.machines = without(w.machines, m)
	p := w.anyone(administrator, member)
	w.carryOut(change{by: p, line: "fleet delete " + m.name,
		shows: func() bool { return w.recordOf(p, m).ID == "" }})
}

func (w *world) records(p *person) []wire.Machine {
	return query[struct{ Machines []wire.Machine }](w, p, "fleet ls").Machines
}

// recordOf returns the zero value if the plane lacks the machine.
func (w *world) recordOf(p *person, m *machine) wire.Machine {
	records := w.records(p)
	if i := slices.IndexFunc(records, func(r wire.Machine) bool { return r.ID == m.id() }); i >= 0 {
		return records[i]
	}
	return wire.Machine{}
}

// label replaces the label with the same key.
func (w *world) label(m *machine, label string) {
	p := w.anyone(administrator, member)
	w.forgetReplaced()
	key, value, _ := strings.Cut(label, "=")
	others := where(m.labels, func(l string) bool { return !strings.HasPrefix(l, key+"=") })
	w.carryOut(change{by: p, line: "fleet label " + m.name + " " + label,
		apply: func() { m.labels = append(others, label) },
		shows: func() bool { return w.recordOf(p, m).Labels[key] == value }})
}

// machineMoves takes a machine to the other site, or out of the pilots.
func (w *world) machineMoves() {
	if w.latest(tide) == nil {
		w.publishTide()
	}
	switch m := pick(w, w.machines); {
	case m.matches(pilots):
		w.label(m, "ring=stable")
	case m.matches(coast):
		w.label(m, moor)
	default:
		w.label(m, coast)
	}
}

func (w *world) machineSleeps() { w.switchOff(pick(w, w.machines)) }

// machineOversleeps lets a machine sleep through a removal and a version, until their orders have expired.
func (w *world) machineOversleeps() {
	leaver := w.leaver()
	w.wakeAll()
	m := pick(w, w.machines)
	w.label(m, "fleet.silence=7d")
	w.switchOff(m)
	w.remove(leaver)
	w.publishForAll()
	w.passDays(35)
	w.resolveAndVerify()
}

// switchOff waits until the plane can know, because it cannot be blamed before.
func (w *world) switchOff(m *machine) {
	w.tellf("%s is switched off", m.name)
	m.switchOff()
	w.wait(3 * time.Minute)
}

func (w *world) wake(machines ...*machine) {
	asleep := where(machines, func(m *machine) bool { return !m.isOn() })
	for _, m := range asleep {
		w.tellf("%s is switched on", m.name)
		m.switchOn(w.network)
	}
	if len(asleep) > 0 {
		w.rest()
	}
}

func (w *world) wakeAll() { w.wake(w.machines...) }

// awake returns a machine with this label that is on. It labels or wakes a machine if it must.
func (w *world) awake(label string) *machine {
	if len(w.matching(label)) == 0 {
		w.label(pick(w, w.machines), label)
	}
	return w.awakeAmong(w.matching(label))
}

func (w *world) awakeAmong(machines []*machine) *machine {
	if !slices.ContainsFunc(machines, (*machine).isOn) {
		w.wake(pick(w, machines))
	}
	return pick(w, where(machines, (*machine).isOn))
}

func (w *world) rotateCredentials() {
	w.mustf(w.anyone(administrator), "fleet rotate --all")
	w.rest()
}
