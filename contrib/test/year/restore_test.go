//go:build integration

package year

import (
	"bytes"
	"maps"
	"regexp"
	"slices"
	"time"

	depotd "fleet.example/fleet/core/depot/server"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/restore"
)

// backup has the two parts of the file of planed backup --server.
type backup struct {
	at           time.Time
	plane, depot *bytes.Buffer
	// The model had these at that time.
	versions []version
	secrets  map[string]string
}

func (w *world) backUp() {
	w.forgetReplaced()
	s := w.server
	b := backup{at: time.Now(), plane: new(bytes.Buffer), depot: new(bytes.Buffer), secrets: maps.Clone(w.secrets)}
	for _, v := range w.versions {
		b.versions = append(b.versions, *v)
	}
	w.check(restore.WritePlaneBackup(w.t.Context(), b.plane, s.planeDir, s.plane, b.at))
	w.check(depotd.Backup(b.depot, s.depotDir))
	w.check(datadir.RecordBackup(s.planeDir, b.at, datadir.PlaneConfig{}))
	s.backups = append(s.backups, b)
}

// restoreServer brings one of the last two backups to a new host.
func (w *world) restoreServer() {
	w.anyChange() // so that the backup is out of date
	backups := w.server.backups
	admins := w.withRole(administrator)
	if w.oneIn(2) {
		slices.Reverse(admins)
	}
	w.restoreFrom(pick(w, backups[max(len(backups)-2, 0):]), admins)
}

// replaceServer returns the invitation of the new, closed server.
func (w *world) replaceServer(b backup) string {
	s := w.server
	w.rest()
	w.tellf("the server dies, and is restored from the backup of %s", b.at.Format(time.DateTime))
	w.stopServer()
	s.planeDir = w.newDir("plane")
	s.depotDir = w.newDir("depot")
	s.pins.DepotSecret = secret.New("fd_")
	atPlane := secret.New("fi_")
	_, err := restore.RestorePlaneBackup(w.t.Context(), b.plane, restore.PlaneRestoreOptions{Dir: s.planeDir, UnlockSecretDigest: atPlane.Digest(), Now: time.Now})
	w.check(err)
	w.check(depotd.Restore(b.depot, s.depotDir, s.pins.DepotSecret.Digest()))
	w.startServer()
	w.wait(5 * time.Minute)
	w.forgetSince(b)
	invited := invitation.Invitation{PlaneSecret: atPlane, Servers: &s.pins, ServerRestored: true}
	return invited.Format().Reveal()
}

func (w *world) restoreFrom(b backup, admins []*person) {
	w.openServer(w.replaceServer(b), admins)
	for _, p := range w.withRole(administrator, member) {
		w.followHints(p)
	}
	w.verify()
	w.formerPeopleTry()
	w.server.backups = nil
	w.backUp()
}

// forgetSince takes from the model what only the lost server had.
func (m *model) forgetSince(b backup) {
	m.restoredTo = b.at
	m.reversible = false
	m.versions = nil
	for _, v := range b.versions {
		m.versions = append(m.versions, &v)
	}

	for _, each := range m.machines {
		for _, release := range []string{logger, tide} {
			if has := each.program(release); has.published.After(b.at) {
				m.versions = append(m.versions, &version{release: release, name: has.version, keptBy: each.device, keptSecret: has.secret})
			}
		}
		// fleet asks for a lost secret only if a machine of the backup has one.
		has := each.program(logger).secret
		isNoticed := each.joined.Before(b.at) && !m.secretMade[has].Before(b.at)
		if earlier, had := b.secrets[each.name]; had && !isNoticed {
			m.secrets[each.name] = earlier
		}
	}
}

var restoredHint = regexp.MustCompile(`fleet login --invite-file .*`)

// openServer follows the hint of a restored server. An administrator whose computer has missed a change passes the
// invitation on, as fleet says.
func (w *world) openServer(invited string, admins []*person) {
	for _, p := range admins {
		w.write(p.home, "fleet.invite", invited)
		hint := restoredHint.FindString(w.run(p, "fleet").screen)
		if hint == "" {
			w.failf("fleet does not say that the server is restored")
		}

		w.counts["hint: server_restored"]++
		r := w.run(p, hint)
		if r.exit == fault.NotYet { // machines of the backup are off
			w.wakeAll()
			r = w.run(p, hint+" --accept-risk absent-machines")
		}

		if r.worked() {
			w.tellColleagues(p, r.screen)
			return
		}
	}

	w.failf("no administrator can bring the server up to date")
}

var colleaguesHint = regexp.MustCompile(`Ask your colleagues to run: (.*)`)

func (w *world) tellColleagues(admin *person, screen string) {
	hint := colleaguesHint.FindStringSubmatch(screen)
	if hint == nil {
		w.failf("fleet does not say what the colleagues must do")
	}
	for _, p := range without(w.withRole(administrator, member), admin) {
		w.typeHint(p, hint[1])
	}
}
