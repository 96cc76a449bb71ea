//go:build integration

package year

import (
	"fmt"
	"slices"
	"time"
)

func (w *world) newSecret(m *machine) {
	w.secrets[m.name] = w.fresh(m.name + "/")
	w.secretMade[w.secrets[m.name]] = time.Now()
}

// eachFlag gives a person the present secrets.
func (w *world) eachFlag(p *person) string {
	for name, secret := range w.secrets {
		w.write(p.home, "secrets/"+name, secret)
	}
	return " --each secrets"
}

// publication returns the command that publishes a version. The version's one file contains its name.
func (w *world) publication(p *person, v *version) string {
	w.write(p.home, v.name+".tgz", v.name)
	return fmt.Sprintf("fleet run -l %s --release %s=%s --file %[3]s.tgz --script deploy.sh --verify healthy.sh --undo back.sh --canary 1",
		v.selectors[0], v.release, v.name)
}

// isOnAny reports whether one of the machines has the version.
func (v *version) isOnAny(machines []*machine) bool {
	return slices.ContainsFunc(machines, func(m *machine) bool { return m.program(v.release).version == v.name })
}

func (w *world) publish(p *person, release, label, flags string) {
	w.awake(label)
	v := &version{release: release, name: w.fresh("v"), selectors: []string{label}, author: p}
	w.carryOut(change{by: p, line: w.publication(p, v) + flags,
		apply: func() { w.versions = append(w.versions, v) },
		shows: func() bool { return v.isOnAny(w.machines) }})
	if release == logger {
		w.reversible = flags == ""
	}
}

func (w *world) publisher() *person { return w.anyone(administrator, member, job) }
func (w *world) publishForAll()     { w.publish(w.publisher(), logger, allLoggers, "") }
func (w *world) publishTide()       { w.publish(w.anyone(administrator, member), tide, coast, "") }
func (w *world) pilot()             { w.publish(w.publisher(), logger, pilots, "") }

func (w *world) publishAny() {
	if w.oneIn(3) {
		w.publishTide()
	} else {
		w.publishForAll()
	}
}

func (w *world) publishBroken() {
	p := w.publisher()
	label := pick(w, []string{allLoggers, pilots})
	w.awake(label)
	v := &version{release: logger, name: w.fresh("v") + brokenSuffix, selectors: []string{label}}
	if w.run(p, w.publication(p, v)).exit == 0 {
		w.failf("fleet reports no failure")
	}
	w.reversible = false
}

func (w *world) promote() {
	if !w.reversible || slices.Contains(w.latest(logger).selectors, allLoggers) {
		w.pilot()
	}
	v := w.latest(logger)
	others := where(w.machines, func(m *machine) bool { return m.program(logger).version != v.name && !v.selects(m) })
	w.awakeAmong(others)
	w.promoted = append(w.promoted, v.name)
	w.carryOut(change{by: w.anyone(administrator, member), line: "fleet release promote logger=" + v.name + " --canary 1",
		apply: func() { v.selectors = append(v.selectors, allLoggers) },
		shows: func() bool { return v.isOnAny(others) }})
}

func (w *world) takeBack() {
	if !w.reversible || !slices.ContainsFunc(w.machines, w.latest(logger).selects) || w.mayStepOverVersions() {
		w.publishForAll()
	}
	from := w.latest(logger)
	machines := where(w.machines, from.selects)
	witness := w.awakeAmong(machines)
	w.carryOut(change{by: w.anyone(administrator, member), line: "fleet release back logger",
		shows: func() bool { return witness.program(logger).version != from.name },
		apply: func() { w.noteBack(from) }})
}

// mayStepOverVersions reports whether former people have written the latest version and another one. fleet release back then
// steps over those that are held, and the model does not know which were kept.
func (w *world) mayStepOverVersions() bool {
	isFormer := func(v *version) bool { return slices.Contains(w.former, v.author) }
	return isFormer(w.latest(logger)) && len(where(w.versions, isFormer)) > 1
}

// noteBack records that all machines of a version have gone back.
func (w *world) noteBack(from *version) {
	from.takenBack = true
	w.returnTo(w.latest(logger, where(w.machines, from.selects)...), from.selectors...)
}

// returnTo records that an earlier version was published again.
func (w *world) returnTo(earlier *version, selectors ...string) {
	w.versions = append(w.versions, &version{release: earlier.release, name: earlier.name, selectors: selectors})
	w.reversible = false
}

// rotateSecret changes one machine's secret, or all secrets with a new version.
func (w *world) rotateSecret() {
	p := w.anyone(administrator, member)
	if w.oneIn(3) {
		for _, m := range w.machines {
			w.newSecret(m)
		}
		w.publish(p, logger, allLoggers, w.eachFlag(p))
		w.reversible = true
		return
	}

	m := pick(w, w.machines)
	w.newSecret(m)
	w.carryOut(change{by: p, line: "fleet release sync logger --again " + m.name + w.eachFlag(p),
		shows: func() bool { return m.program(logger).secret == w.secrets[m.name] }})
}

func (w *world) programCrashes() {
	m := w.awake(allLoggers)
	w.resolveAndVerify()
	w.crash(m)
	w.resolveAndVerify()
}
