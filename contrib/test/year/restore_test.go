package year

import (
	"bytes"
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
}

func (w *world) backUp() {
	s := w.server
	b := backup{time.Now(), new(bytes.Buffer), new(bytes.Buffer)}
	w.check(restore.SavePlane(w.t.Context(), b.plane, s.planeDir, s.plane, b.at))
	w.check(depotd.Backup(b.depot, s.depotDir))
	w.check(datadir.RecordBackup(s.planeDir, b.at))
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

func (w *world) restoreFrom(b backup, admins []*person) {
	s := w.server
	w.rest()
	w.tellf("the server dies, and is restored from the backup of %s", b.at.Format(time.DateTime))
	w.stopServer()
	s.planeDir = w.newDir("plane")
	s.depotDir = w.newDir("depot")
	s.pins.DepotSecret = secret.New("fd_")
	atPlane := secret.New("fi_")
	_, err := restore.Plane(w.t.Context(), b.plane, restore.PlaneOptions{Dir: s.planeDir, Invitation: atPlane.Digest(), Now: time.Now})
	w.check(err)
	w.check(depotd.Restore(b.depot, s.depotDir, s.pins.DepotSecret.Digest()))
	w.startServer()
	w.wait(5 * time.Minute)
	w.restoredTo = b.at
	invited := invitation.Invitation{Secret: atPlane, Servers: &s.pins, Restored: true}
	w.openServer(invited.Format().Reveal(), admins)
	for _, p := range w.withRole(administrator, member) {
		w.followHints(p)
	}
	w.verify()
	w.formerPeopleTry()
	s.backups = nil
	w.backUp()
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

var colleaguesHint = regexp.MustCompile(`Your colleagues run: (.*)`)

func (w *world) tellColleagues(admin *person, screen string) {
	hint := colleaguesHint.FindStringSubmatch(screen)
	if hint == nil {
		w.failf("fleet does not say what the colleagues must do")
	}
	for _, p := range without(w.withRole(administrator, member), admin) {
		w.typeHint(p, hint[1])
	}
}
