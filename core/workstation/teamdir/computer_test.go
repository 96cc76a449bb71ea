package teamdir

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
)

// computer has a checkout, and what it has accepted of it.
type computer struct {
	t testing.TB
	person
	dir      string
	own      *depot.AgeKey
	teamKeys []*depot.AgeKey
	accepted *AcceptedState
	touches  int
	arrivals AcceptanceLog
	mirror   *Mirror   // nil with git
	clock    time.Time // each read takes a second
}

func (c *computer) Sign(message []byte, namespace string) ([]byte, error) {
	c.touches++
	return memoryKey{c.Signer}.Sign(message, namespace)
}

type keyOfComputer struct {
	memoryKey
	c *computer
}

func (k keyOfComputer) Sign(message []byte, namespace string) ([]byte, error) {
	return k.c.Sign(message, namespace)
}

func newComputer(t testing.TB, name string) *computer {
	own, err := depot.NewAgeKey()
	must(t, err)
	return &computer{t: t, person: newPerson(t, name), dir: t.TempDir(), own: own}
}

// read passes the accepted state through JSON, as a command does.
func (c *computer) read() *View {
	c.t.Helper()
	text, err := json.Marshal(c.accepted)
	must(c.t, err)
	var stored AcceptedState
	must(c.t, json.Unmarshal(text, &stored))
	c.accepted, err = ReadAndVerify(c.dir, &stored)
	must(c.t, err)
	if c.accepted.View.Mode().HasChain() {
		c.clock = c.clock.Add(time.Second)
		c.arrivals.Record(&stored, c.accepted, c.clock)
		c.teamKeys = c.accepted.OpenTeamKeys(c.own, c.teamKeys)
	}

	return &c.accepted.View
}

func (c *computer) writer() Writer {
	c.read()
	w := Writer{Accepted: c.accepted, SigningKey: keyOfComputer{memoryKey{c.Signer}, c}, WorkstationAgeKey: c.own.PublicKey(), TeamKeys: c.teamKeys}
	if c.mirror != nil {
		w.BeforeWrite = c.mirror.Outbox.Add
	}
	return w
}

// copyFiles merges as git does. A file that both sides have with different content is a conflict.
func copyFiles(t testing.TB, to, from string) {
	t.Helper()
	must(t, fs.WalkDir(os.DirFS(from), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return errors.Join(err, os.MkdirAll(filepath.Join(to, name), 0o755))
		}
		theirs, err := os.ReadFile(filepath.Join(from, name))
		if ours, missing := os.ReadFile(filepath.Join(to, name)); missing != nil {
			err = errors.Join(err, os.WriteFile(filepath.Join(to, name), theirs, 0o644))
		} else if !bytes.Equal(ours, theirs) {
			t.Errorf("%s has a conflict", name)
		}
		return err
	}))
}

func (c *computer) pull(from *computer) *View {
	c.t.Helper()
	copyFiles(c.t, c.dir, from.dir)
	return c.read()
}

// checkOut replaces the checkout by a copy of a directory.
func (c *computer) checkOut(dir string) *View {
	c.t.Helper()
	must(c.t, os.RemoveAll(c.dir))
	copyFiles(c.t, c.dir, dir)
	return c.read()
}

func (c *computer) snapshot() string {
	saved := c.t.TempDir()
	copyFiles(c.t, saved, c.dir)
	return saved
}

// clone returns the new computer of a person, with the pin of c's list.
func (c *computer) clone(name string) *computer {
	other := newComputer(c.t, name)
	other.accepted = InitialAcceptedState(string(c.read().Chain.CurrentListPin))
	other.pull(c)
	return other
}

func (c *computer) editList(trust bool, edit func(*teamlist.Roster)) {
	c.t.Helper()
	w := c.writer()
	roster := w.Accepted.View.MemberList.Roster.Clone()
	edit(&roster)
	_, err := w.ReplaceList(roster, trust)
	must(c.t, err)
	c.read()
}

func adding(p person, admin bool) func(*teamlist.Roster) {
	return func(r *teamlist.Roster) {
		r.Members = append(r.Members, teamlist.Member{Name: p.name, Admin: admin, Keys: []string{p.line()}})
	}
}

func removing(p person) func(*teamlist.Roster) {
	return func(r *teamlist.Roster) {
		r.Members = slices.DeleteFunc(r.Members, func(m teamlist.Member) bool { return m.Name == p.name })
		r.FormerKeys = append(r.FormerKeys, teamlist.FormerKey{MemberName: p.name, Fingerprint: p.fingerprint()})
	}
}

func limiting(p person, commands ...string) func(*teamlist.Roster) {
	return func(r *teamlist.Roster) {
		r.Member(p.name).Keys = []string{`command="` + strings.Join(commands, `",command="`) + `" ` + p.line()}
	}
}

func (c *computer) edit(id string, edit func(*Machine)) {
	c.t.Helper()
	w := c.writer()
	var m Machine
	text, _ := json.Marshal(w.Accepted.Machines[id].Value)
	must(c.t, json.Unmarshal(text, &m))
	m.ID = id
	edit(&m)
	_, err := w.WriteChanges(w.Accepted.settings(), []Machine{m})
	must(c.t, err)
	c.read()
}

func (c *computer) setPlane(url string) {
	c.t.Helper()
	_, err := c.writer().WriteChanges(Settings{PlaneURL: url, PlaneCAPin: "system"}, nil)
	must(c.t, err)
}

func (c *computer) merge() {
	c.t.Helper()
	w := c.writer()
	_, err := w.WriteMergedList(w.Accepted.PreviewMerge(time.Unix(1, 0).UTC()))
	must(c.t, err)
	c.read()
}

// gives returns the key as machines get it from this computer.
func (c *computer) gives(p person) (teamlist.Key, bool) {
	c.t.Helper()
	if c.read().Chain.ListWithheld {
		c.t.Fatal("the computer gives no list")
	}
	return teamlist.FindKey(c.accepted.Chain.ListsToSend.Keys, p.fingerprint())
}

func (c *computer) wantProblem(words string) {
	c.t.Helper()
	if got := strings.Join(c.read().Problems, "\n"); !strings.Contains(got, words) || words == "" && got != "" {
		c.t.Errorf("want the problem %q, got %q", words, got)
	}
}

// newTeam returns the computers of the administrators dana and ada, and of the member mo, who has linked the machine web.
func newTeam(t testing.TB) (dana, ada, mo *computer) {
	dana = newComputer(t, "dana")
	admin := dana.member()
	admin.Admin = true
	pin, err := Create(dana.dir, admin, dana.own.PublicKey(), teamlist.CarrierGit, memoryKey{dana.Signer})
	must(t, err)
	dana.accepted = InitialAcceptedState(string(pin))
	dana.setPlane("https://plane.example")
	dana.editList(true, func(r *teamlist.Roster) {
		adding(newPerson(t, "ada"), true)(r)
		adding(newPerson(t, "mo"), false)(r)
	})

	ada = dana.clone("ada")
	mo = dana.clone("mo")
	mo.edit(web, func(m *Machine) { *m = machine(web, "web.example") })
	for _, c := range []*computer{ada, mo} {
		must(t, c.writer().WriteKeyAddition(c.name, KindComputer, c.own.PublicKey()))
		dana.pull(c)
	}

	_, err = dana.writer().ShareTeamKeys(false)
	must(t, err)
	for _, c := range []*computer{dana, ada, mo} {
		c.pull(dana)
		c.wantProblem("")
	}

	return dana, ada, mo
}

func (c *computer) pushTo(other *computer, change func(*computer)) {
	change(c)
	other.pull(c)
}
