//go:build integration

package access

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

var (
	commands = []string{"uptime", "systemctl restart logger", "systemctl restart sshd"}
	scripts  = []string{"deploy", "wipe"}
	releases = []string{"till", "menu"}
	// paths has each path to fetch with the directory that it is really in.
	paths = [][2]string{{"/srv/data", "/srv/data"}, {"/srv/data/day", "/srv/data"}, {"/var/log/syslog", "/var/log"},
		{"/srv/data/../../var/log/syslog", "/var/log"}, {"/srv/database", "/srv"}, {"srv/data/day", "."}}
	today = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
)

func one[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }

func some(r *rand.Rand, of ...string) []string {
	return slices.DeleteFunc(slices.Clone(of), func(string) bool { return r.IntN(2) == 0 })
}

// limits is the model of a key.
type limits struct {
	commands, scripts, releases, dirs, on []string
	files, view, ends                     bool
}

func drawLimits(r *rand.Rand) limits {
	l := limits{commands: some(r, commands...), scripts: some(r, scripts...), releases: some(r, releases...),
		dirs: some(r, "/srv/data", "/var/log"), on: some(r, "a", "b"), files: one(r, true, false), ends: one(r, true, false)}
	if len(l.commands)+len(l.scripts)+len(l.dirs) < 2 {
		return limits{view: true}
	}
	return l
}

// keys returns what fleet team add puts into the list.
func (l limits) keys(machines []teamdir.Machine) []wire.Signer {
	key := job.key()
	key.Limits = &wire.SignerLimits{PublishableReleases: l.releases, FetchDirs: l.dirs, AllowFiles: l.files, ViewOnly: l.view}
	for _, command := range l.commands {
		key.Limits.AllowedCommands = append(key.Limits.AllowedCommands, strings.Fields(command))
	}

	for _, script := range l.scripts {
		key.Limits.AllowedScripts = append(key.Limits.AllowedScripts, wire.AllowedScript{SHA256: wire.ScriptDigest([]byte(script)), Name: script})
	}

	if l.ends {
		key.Limits.ValidUntil.Time = today.Add(time.Hour)
	}
	if len(l.on) == 0 {
		return []wire.Signer{key}
	}

	keys, _, err := team.MachineScope{Names: l.on}.RestrictKeys([]wire.Signer{key}, machines)
	return must(keys, err)
}

// drawWork returns random work, and whether it is inside the limits.
func (l limits) drawWork(r *rand.Rand) (w orderspec.Work, inside bool) {
	text := one(r, slices.Concat(commands, scripts, []string{"true"})...)
	for word := range strings.FieldsSeq(text) {
		w.Argv = append(w.Argv, wire.Exact(word))
	}

	if slices.Contains(scripts, text) {
		w.Script = []byte(text)
	}

	inside = slices.Contains(l.commands, text) || slices.Contains(l.scripts, text)
	if r.IntN(3) == 0 {
		path := one(r, paths...)
		w.FetchPaths = []wire.Exact{wire.Exact(path[0])}
		inside = (inside || text == "true") && slices.Contains(l.dirs, path[1])
	}

	switch r.IntN(12) {
	case 0, 1:
		w.Release = &wire.ReleaseMark{Name: one(r, releases...), Version: one(r, "v1", "v2", ""), Number: today.UnixMilli()}
		return w, inside && w.FetchPaths == nil && w.Release.Version != "" && slices.Contains(l.releases, w.Release.Name)
	case 2, 3:
		w.Files = batch.NewLocalFiles("/build").BaseNames()
		return w, inside && l.files && w.Script != nil
	case 4:
		w.Dir = "/etc"
	case 5:
		w.IsRepair = true
	case 6:
		w.Argv = append(w.Argv, "--force")
	default:
		return w, inside
	}

	return w, false
}

// orderOf returns the order for some work, without its machine.
func orderOf(w orderspec.Work) wire.Order {
	grant := wire.DepotGrant{URL: "https://depot.example", Token: "token", ValidUntil: wire.HashedTime{Time: today}}
	o := wire.Order{Argv: w.Argv, Script: w.Script, Dir: w.Dir, Repair: w.IsRepair, Release: w.Release,
		Depot: &wire.OrderDepot{DepotGrant: grant, Readers: []string{"reader"}, Fetch: w.FetchPaths}}
	if w.Files != nil {
		o.Depot.Files = new(wire.OrderFiles)
	}
	return o
}

// documents has the changes of the directory that the key tries to sign.
var documents = []func(teamdir.Writer){
	func(w teamdir.Writer) {
		check(w.WriteKeyAddition(string(job), teamdir.KindKey, emergency.key().PublicKey))
	},
	func(w teamdir.Writer) {
		check(w.WriteKeyAddition(string(job), teamdir.KindKey, stranger.key().PublicKey))
	},
	func(w teamdir.Writer) {
		check(w.WriteKeyAddition(string(job), teamdir.KindComputer, must(depot.NewAgeKey()).PublicKey()))
	},
	func(w teamdir.Writer) {
		must(w.WriteChanges(teamdir.Settings{PlaneURL: "https://other.example", PlaneCAPin: "system"}, nil))
	},
	func(w teamdir.Writer) {
		must(w.WriteChanges(teamdir.Settings{}, []teamdir.Machine{{ID: wire.NewMachineID(), Name: "planted"}}))
	},
	func(w teamdir.Writer) { addJob(w, []wire.Signer{job.key()}) },
}

func addJob(w teamdir.Writer, keys []wire.Signer) {
	list := must(team.Addition{MemberName: string(job)}.NextList(&w.Accepted.View, keys))
	must(w.ReplaceList(list.Roster, true))
}

// model is one team with one limited key.
type model struct {
	t        *testing.T
	random   *rand.Rand
	limits   limits
	key      wire.Signer
	removed  bool
	computer computer
	machines []*machine
}

func TestLimitedKeyHasOnlyWhatItWasGiven(t *testing.T) { // R37, R46
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			m := newModel(t, seed)
			m.writesDocuments()
			m.sendsOrders(100)
			m.remove()
			m.writesDocuments()
			m.sendsOrders(20)
		})
	}
}

func newModel(t *testing.T, seed uint64) *model {
	m := &model{t: t, random: rand.New(rand.NewPCG(seed, 0)), computer: newComputer(t)}
	lists := m.computer.read().Chain.ListsToSend
	m.machines = []*machine{newMachine(t, "a", lists), newMachine(t, "b", lists)}
	m.limits = drawLimits(m.random)
	addJob(m.computer.writer(), m.limits.keys([]teamdir.Machine{m.machines[0].Machine, m.machines[1].Machine}))
	m.key = team.SignersOf(m.computer.read().View.People[1])[0]
	m.sync()
	return m
}

func (m *model) sync() {
	for _, machine := range m.machines {
		check(machine.follow(m.t, m.computer.read().Chain.ListsToSend.UpdateSince("")))
	}
}

func (m *model) remove() {
	w := m.computer.writer()
	list, _, err := (&team.Removal{MemberName: string(job)}).NextList(&w.Accepted.View, time.Now())
	must(w.ReplaceList(must(list, err).Roster, true))
	m.removed = true
	m.sync()
	if got := m.state(); len(got.Machines) > 0 || got.Settings != nil || len(got.People) != 1 {
		m.t.Errorf("the removal has adopted a document: %+v", got)
	}
}

// state is all that a document could change.
type state struct {
	People   []teamdir.Person
	Settings *teamdir.Settings
	Machines []teamdir.Machine
	Signers  []wire.Signer
}

func (m *model) state() state {
	accepted := m.computer.read()
	return state{accepted.View.People, accepted.View.Settings, accepted.AllMachines(), must(m.machines[0].signers())}
}

func (m *model) writesDocuments() {
	before := m.state()
	for _, i := range m.random.Perm(len(documents))[:3] {
		refusal := m.machines[0].follow(m.t, m.computer.forge(m.t, documents[i]))
		if after := m.state(); !reflect.DeepEqual(before, after) {
			m.t.Fatalf("document %d (%v) has changed %+v into %+v", i, refusal, before, after)
		}
	}
}

func (m *model) sendsOrders(count int) {
	l := m.limits
	for range count {
		machine, now := one(m.random, m.machines...), one(m.random, today, today, today.Add(time.Hour))
		work, inside := l.drawWork(m.random)
		want := inside && !m.removed && !(l.ends && now.After(today)) && (len(l.on) == 0 || slices.Contains(l.on, machine.Name))
		if got := machine.starts(orderOf(work), job, now); got != want {
			m.t.Fatalf("with %+v, %s at %s starts %+v: %t", l, machine.Name, now, work, got)
		}

		// A member's computer has signed the same work while the key still counted.
		adopted := batch.Job{Work: work}
		got := adopted.CheckAndApplyLimits(m.key, today) == nil && machine.starts(orderOf(adopted.Work), admin, now)
		if got != (want && work.FetchPaths == nil) {
			m.t.Fatalf("with %+v and a member's signature, %s at %s starts %+v: %t", l, machine.Name, now, work, got)
		}
	}
}
