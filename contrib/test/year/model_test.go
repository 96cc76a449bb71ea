//go:build integration

package year

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/signerfile"
)

// The story has two releases. Each machine needs logger, with a secret of its own. Machines at the coast also need tide.
const (
	logger = "logger"
	tide   = "tide"

	allLoggers = "role=logger"
	pilots     = "ring=beta"
	coast      = "site=coast"
)

// model is what the people have asked for. It uses none of fleet's code to decide what a machine should have.
type model struct {
	people     []*person
	former     []*person
	machines   []*machine
	versions   []*version           // the good ones, the latest last
	secrets    map[string]string    // by the names of machines
	reversible bool                 // the latest version of logger is good, and takes no other back
	secretMade map[string]time.Time // by the secret
	promoted   []string             // the names of versions, also if a restore has lost the promotion
	restoredTo time.Time            // the time of the backup that was restored last
}

// machine is a name with the device that has it now.
type machine struct {
	*device
	name   string
	labels []string // as KEY=VALUE
	joined time.Time
}

type version struct {
	release, name string
	selectors     []string // labels, or names of machines
	author        *person  // nil for a rollback
	takenBack     bool
	// A lost version selects no machine. Only one device keeps it, with the secret that it had.
	keptBy     *device
	keptSecret string
}

func (m *machine) matches(selector string) bool {
	return selector == m.name || slices.Contains(m.labels, selector)
}

func (v *version) selects(m *machine) bool { return slices.ContainsFunc(v.selectors, m.matches) }

func where[T any](all []T, wanted func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(each T) bool { return !wanted(each) })
}

func without[T comparable](all []T, one T) []T {
	return where(all, func(each T) bool { return each != one })
}

func (m *model) matching(selector string) []*machine {
	return where(m.machines, func(each *machine) bool { return each.matches(selector) })
}

// latest returns the latest good version of a release that selects all these machines, or nil.
func (m *model) latest(release string, machines ...*machine) *version {
	for _, v := range slices.Backward(m.versions) {
		if v.release == release && !v.takenBack && v.keptBy == nil && len(where(machines, v.selects)) == len(machines) {
			return v
		}
	}
	return nil
}

// wanted is like latest for one machine, but also returns a lost version that the machine keeps.
func (m *model) wanted(release string, on *machine) *version {
	latest := m.latest(release, on)
	for _, v := range slices.Backward(m.versions) {
		if v == latest || v.release == release && v.keptBy == on.device {
			return v
		}
	}
	return nil
}

// forgetReplaced drops the lost versions that later ones have replaced. They do not return when a machine leaves a ring.
func (m *model) forgetReplaced() {
	for _, on := range m.machines {
		m.versions = where(m.versions, func(v *version) bool { return v.keptBy != on.device || v == m.wanted(v.release, on) })
	}
}

// verify compares the machines with the model, while fleet is content.
func (w *world) verify() {
	for _, m := range w.machines {
		if m.isOn() {
			w.verifyPrograms(m)
		}
		w.verifyKeys(m)
	}
}

func (w *world) verifyPrograms(m *machine) {
	if state := credential.Open(credential.Dir(m.data)).Status().State; state != "ok" {
		w.failf("fleet is content, but the credential of %s is %s", m.name, state)
	}

	for _, release := range []string{logger, tide} {
		has := m.program(release)
		switch want := w.wanted(release, m); {
		case want == nil:
		case has.version != want.name:
			w.failf("fleet is content, but %s lacks its version: it has %s=%s, and should have %s", m.name, release, has.version, want.name)
		case has.crashed:
			w.failf("fleet is content, but %s has crashed on %s", release, m.name)
		}
	}

	want := cmp.Or(w.wanted(logger, m).keptSecret, w.secrets[m.name])
	switch has := m.program(logger).secret; {
	case !strings.HasPrefix(has, m.name+"/"):
		w.failf("fleet is content, but %s has another's secret: %q", m.name, has)
	case has != want:
		w.failf("fleet is content, but %s has the secret %s, and should have %s", m.name, has, want)
	}
}

func (w *world) verifyKeys(m *machine) {
	obeyed, err := m.readableSigners()
	w.check(err)

	m.mu.Lock()
	defer m.mu.Unlock()

	for _, p := range w.former {
		if _, found := signerfile.Find(obeyed, p.fingerprint); found {
			w.failf("fleet is content, but %s obeys the removed key of %s", m.name, p.name)
		}
		for _, s := range m.sessions {
			if s.began.After(p.gone) && slices.Contains(s.keys, p.fingerprint) {
				w.failf("%s has run the order %s for the removed key of %s", m.name, s.order.ID, p.name)
			}
		}
	}
}
