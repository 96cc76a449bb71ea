package teamdir

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
)

const (
	web = "m_aaaaaaaaaaaaaaaaaaaaaaaaaa"
	db  = "m_bbbbbbbbbbbbbbbbbbbbbbbbba"
)

type person struct {
	ssh.Signer
	name string
}

func newPerson(t testing.TB, name string) person {
	signer, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed([]byte((name + strings.Repeat(" ", 32))[:32])))
	must(t, err)
	return person{signer, name}
}

func (p person) fingerprint() string { return ssh.FingerprintSHA256(p.PublicKey()) }
func (p person) line() string {
	return FormatKeyLine(signerfile.FullAccessSigner(p.PublicKey()), p.name)
}
func (p person) member() teamlist.Member {
	return teamlist.Member{Name: p.name, Keys: []string{p.line()}}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fixture is a team with the administrator dana and the member mo, and one computer that has accepted everything.
type fixture struct {
	t                  testing.TB
	dir                string
	dana, mo, stranger person
	accepted           *AcceptedState
}

func newFixture(t testing.TB) *fixture {
	f := &fixture{t: t, dir: t.TempDir(), dana: newPerson(t, "dana"), mo: newPerson(t, "mo"), stranger: newPerson(t, "stranger")}
	admin := f.dana.member()
	admin.Admin = true
	first := List{Kind: KindList, TeamID: rand.Text(), SequenceNumber: 1, Members: []teamlist.Member{admin}}
	must(t, signAndWrite(Writer{Accepted: &AcceptedState{View: View{Dir: f.dir}}, SigningKey: memoryKey{f.dana}}, unchainedListPath(1), first))
	f.accepted = InitialAcceptedState(f.dana.fingerprint())
	f.read()
	f.changeList(f.dana, true, func(l *List) { l.Members = append(l.Members, f.mo.member()) })
	must(t, f.as(f.dana).writeSettings(Settings{PlaneURL: "https://plane.example", PlaneCAPin: "system"}))
	must(t, f.as(f.dana).writeMachine(machine(db, "db.example")))
	must(t, f.as(f.mo).writeMachine(machine(web, "web.example")))
	f.wantProblem("")
	return f
}

func machine(id, host string) Machine {
	return Machine{ID: id, Name: "box", Link: &Link{Host: host, Account: "ops", DataDir: "/d", RuntimeDir: "/r", ServiceScope: "user", ServiceManager: "systemd"}}
}

func (f *fixture) as(p person) unchainedWriter {
	return unchainedWriter{Writer{Accepted: f.accepted, SigningKey: memoryKey{p}}}
}

func (f *fixture) read() {
	f.t.Helper()
	next, err := ReadAndVerify(f.dir, f.accepted)
	must(f.t, err)
	f.accepted = next
}

func (f *fixture) changeList(by person, adopt bool, edit func(*List)) {
	f.t.Helper()
	list := f.accepted.View.MemberList.Clone()
	edit(&list)
	_, err := f.as(by).ReplaceList(list.Roster, adopt)
	must(f.t, err)
	f.read()
}

func (f *fixture) removeMo(l *List) {
	l.Members = l.Members[:1]
	l.FormerKeys = append(l.FormerKeys, teamlist.FormerKey{MemberName: "mo", Fingerprint: f.mo.fingerprint(), RemovedAt: time.Unix(1, 0).UTC()})
}

// wantProblem reads the directory. It must refuse a file with these words, or none if "words" is empty.
func (f *fixture) wantProblem(words string) {
	f.t.Helper()
	f.read()
	if got := strings.Join(f.accepted.View.Problems, "\n"); !strings.Contains(got, words) || words == "" && got != "" {
		f.t.Errorf("want the problem %q, got %q", words, got)
	}
}

func (f *fixture) path(name string) string { return filepath.Join(f.dir, name) }

func (f *fixture) content(name string) []byte {
	b, err := os.ReadFile(f.path(name))
	must(f.t, err)
	return b
}

func (f *fixture) replace(name, old, new string) {
	must(f.t, os.WriteFile(f.path(name), bytes.ReplaceAll(f.content(name), []byte(old), []byte(new)), 0o644))
}

// snapshot returns a function that puts the directory back into its present state, as a revert does.
func (f *fixture) snapshot() (revert func()) {
	saved := f.t.TempDir()
	must(f.t, os.CopyFS(saved, os.DirFS(f.dir)))
	return func() {
		must(f.t, os.RemoveAll(f.dir))
		must(f.t, os.CopyFS(f.dir, os.DirFS(saved)))
	}
}

func TestSomebodyWhoCanPushChangesNothing(t *testing.T) { // R46
	for name, test := range map[string]struct {
		push    func(f *fixture)
		problem string
	}{
		"edits an entry": {func(f *fixture) { f.replace(machineFileName(web), "web.example", "evil.example") }, "modified after it was signed"},
		"edits the list": {func(f *fixture) { f.replace(unchainedListPath(2), `"mo"`, `"ma"`) }, "modified after it was signed"},
		"signs an entry": {func(f *fixture) { must(f.t, f.as(f.stranger).writeMachine(machine(web, "evil.example"))) }, "is not authorized to sign"},
		"signs settings": {func(f *fixture) {
			must(f.t, f.as(f.stranger).writeSettings(Settings{PlaneURL: "https://evil.example"}))
		}, "is not authorized to sign"},
		"adds a key":     {func(f *fixture) { must(f.t, f.as(f.stranger).WriteKeyAddition("mo", KindKey, f.stranger.line())) }, "is not allowed to add keys"},
		"copies a file":  {func(f *fixture) { os.WriteFile(f.path(machineFileName(web)), f.content(machineFileName(db)), 0o644) }, "it is the entry of"},
		"changes a kind": {func(f *fixture) { os.WriteFile(f.path(machineFileName(web)), f.content(unchainedListPath(2)), 0o644) }, "has the unexpected kind"},
		"removes files":  {func(f *fixture) { os.RemoveAll(f.dir) }, "it is missing"},
		"leaves a conflict": {func(f *fixture) {
			f.replace(machineFileName(web), "kind =", "<<<<<<< HEAD\nkind =")
		}, "merge conflict"},
		"links a file": {func(f *fixture) {
			os.Remove(f.path(machineFileName(web)))
			os.Symlink("/dev/zero", f.path(machineFileName(web)))
		}, "symbolic links"},
		"puts in another team": {func(f *fixture) {
			other := newFixture(f.t) // it even has the same people
			os.RemoveAll(f.dir)
			must(f.t, os.CopyFS(f.dir, os.DirFS(other.dir)))
		}, "belongs to another team"},
		"signs a list as a member": {func(f *fixture) {
			f.changeList(f.mo, true, func(l *List) { l.Members[1].Admin = true })
		}, "is not authorized to sign"},
		"adds a key to a colleague": {func(f *fixture) { must(f.t, f.as(f.mo).WriteKeyAddition("dana", KindKey, f.stranger.line())) }, "is not allowed to add keys"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			before := f.accepted
			test.push(f)
			f.wantProblem(test.problem)
			after := f.accepted
			if !reflect.DeepEqual(before.Machines, after.Machines) || !reflect.DeepEqual(before.Settings, after.Settings) ||
				!reflect.DeepEqual(before.View.People, after.View.People) {
				t.Errorf("the computer has accepted a change: %+v", after)
			}
		})
	}
}

func TestRevertBringsNothingBack(t *testing.T) { // R46
	f := newFixture(t)
	revert := f.snapshot()
	must(t, f.as(f.dana).writeMachine(Machine{ID: db, Deleted: true}))
	f.read()
	f.changeList(f.dana, true, f.removeMo)
	revert()
	f.wantProblem("ends with member list 2, but this workstation has already accepted list 3")
	v := f.accepted.View
	if holder, _ := v.KeyHolder(f.mo.fingerprint()); holder != nil || !v.CheckoutBehind || !f.accepted.Machines[db].Value.Deleted {
		t.Errorf("the revert has brought something back: %+v", f.accepted)
	}
}

func TestEntriesOfPersonWhoLeaves(t *testing.T) { // R46
	for _, adopt := range []bool{true, false} {
		f := newFixture(t)
		f.accepted.LatestHeaderByFile[machineFileName(web)] = Header{ListNumber: 2, SequenceNumber: maxHeaderNumber - 1} // she uses up the numbers
		must(t, f.as(f.mo).writeMachine(machine(web, "web.example")))
		f.read()
		colleague := f.accepted
		f.changeList(f.dana, adopt, f.removeMo)

		f.accepted = colleague
		f.wantProblem("")
		if got := f.accepted.Machines[web]; got.SignerFingerprint != f.dana.fingerprint() || (got.Value.Link != nil) != adopt {
			t.Errorf("adopt %v: the entry is %+v", adopt, got)
		}

		must(t, f.as(f.mo).writeMachine(machine(web, "evil.example")))
		f.wantProblem("is not authorized to sign")
	}
}

func TestWithheldListShowsInLaterEntries(t *testing.T) {
	f := newFixture(t)
	f.changeList(f.dana, true, f.removeMo)
	must(t, os.Remove(f.path(unchainedListPath(3))))
	f.accepted = InitialAcceptedState(f.dana.fingerprint())
	f.wantProblem("signed under member list 3, which is missing")
}

func TestNewComputerNeedsAdministratorsFingerprint(t *testing.T) { // R46
	f := newFixture(t)
	for _, admin := range []string{"", f.mo.fingerprint(), f.stranger.fingerprint()} {
		if _, err := ReadAndVerify(f.dir, InitialAcceptedState(admin)); !errors.Is(err, ErrNotConfirmed) {
			t.Errorf("with %q: %v", admin, err)
		}
	}
}

func TestFormerAdministratorCannotForkList(t *testing.T) { // R46
	f := newFixture(t)
	f.changeList(f.dana, true, func(l *List) { l.Members[1].Admin = true })
	revert, atFork := f.snapshot(), f.accepted
	f.changeList(f.mo, true, func(l *List) { l.Members = l.Members[1:] })
	honest := f.accepted

	revert()
	f.accepted = atFork
	f.changeList(f.dana, true, func(l *List) { l.Members = l.Members[:1] })
	f.changeList(f.dana, true, func(l *List) { l.Members = append(l.Members, f.stranger.member()) })
	f.accepted = honest
	f.wantProblem("has already accepted a different member list with this number")
	if f.accepted.View.ListDigest != honest.View.ListDigest {
		t.Error("the computer has accepted the fork")
	}
	if _, err := ReadAndVerify(f.dir, InitialAcceptedState(honest.View.ListSigner)); !errors.Is(err, ErrNotConfirmed) {
		t.Errorf("a new computer with the present administrator's fingerprint: %v", err)
	}
}

func TestAddedKeyAndComputerEndWithTheirSigner(t *testing.T) {
	f := newFixture(t)
	laptop := newPerson(t, "laptop")

	//lint:ignore SA1019 released programs accept only X25519 keys
	identity, err := age.GenerateX25519Identity()
	must(t, err)
	must(t, f.as(f.mo).WriteKeyAddition("mo", KindKey, laptop.line()))
	f.read()
	must(t, f.as(laptop).WriteKeyAddition("mo", KindComputer, identity.Recipient().String()))
	f.read()
	must(t, os.Remove(f.path(personFileName("mo")))) // withholding must not end them
	f.wantProblem("")
	if v := f.accepted.View; len(FlatListForMachines(&v).Signers) != 3 || !slices.Equal(v.WorkstationAgeKeys(), []string{identity.Recipient().String()}) {
		t.Fatalf("want three keys and one reader: %+v", v.People)
	}

	f.changeList(f.dana, true, func(l *List) {
		l.FormerKeys = []teamlist.FormerKey{{MemberName: "mo", Fingerprint: laptop.fingerprint()}}
	})
	if v := f.accepted.View; len(FlatListForMachines(&v).Signers) != 2 || len(v.WorkstationAgeKeys()) != 0 {
		t.Errorf("the removed laptop still counts: %+v", v.People)
	}
}

func TestCheckoutWithOtherLineEndsIsValid(t *testing.T) {
	f := newFixture(t)
	for _, name := range []string{unchainedListPath(1), unchainedListPath(2), SettingsFile, machineFileName(web)} {
		f.replace(name, "\n", "\r\n")
	}
	f.accepted = InitialAcceptedState(f.dana.fingerprint())
	f.wantProblem("")
	if len(f.accepted.Machines) != 2 {
		t.Errorf("want two machines, got %+v", f.accepted.Machines)
	}
}

func TestWriterRefusesUnsafeLinksAndPaths(t *testing.T) {
	f := newFixture(t)
	for _, host := range []string{"-oProxyCommand=id", "a$(id)", "a b", "a\n", ""} {
		if err := f.as(f.dana).writeMachine(machine(web, host)); err == nil {
			t.Errorf("the host %q is accepted", host)
		}
	}

	elsewhere := t.TempDir()
	must(t, os.RemoveAll(f.path(MachinesDir)))
	must(t, os.Symlink(elsewhere, f.path(MachinesDir)))

	err := f.as(f.dana).writeMachine(machine(web, "web.example"))
	if written, _ := os.ReadDir(elsewhere); err == nil || len(written) > 0 {
		t.Errorf("fleet has followed a symbolic link: %v, %v", err, written)
	}
}

func TestLinkKeepsWellFormedTransport(t *testing.T) {
	f := newFixture(t)
	m := machine(web, "web.example")
	m.Link.Transport = "socks5"
	m.Link.TransportOptions = map[string]string{"proxy": "gate:1080"}
	must(t, f.as(f.dana).writeMachine(m))
	f.wantProblem("")
	if got := f.accepted.Machines[web].Value.Link; got.DescribeLocalProgram() != m.Link.DescribeLocalProgram() || got.DataDir != "/d" {
		t.Errorf("got %+v", got)
	}

	m.Link.TransportOptions["proxy"] = "gate\x1b[2K"
	if err := f.as(f.dana).writeMachine(m); err == nil {
		t.Error("an option with a control character is accepted")
	}
}

// FuzzRead signs the input, so that it reaches the decoder, and also uses it as it is.
func FuzzRead(f *testing.F) {
	start := newFixture(f)
	files := []string{unchainedListPath(3), SettingsFile, machineFileName(web), personFileName("mo")}
	for _, name := range []string{unchainedListPath(2), SettingsFile, machineFileName(web)} {
		text, _, _ := bytes.Cut(start.content(name), []byte(signatureBegins))
		f.Add(text)
		f.Add(start.content(name))
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		signature, err := memoryKey{start.dana}.Sign(text, "fleet-team@v1")
		must(t, err)
		for _, content := range [][]byte{text, slices.Concat(text, signature)} {
			dir := t.TempDir()
			must(t, os.CopyFS(dir, os.DirFS(start.dir)))
			must(t, os.Mkdir(filepath.Join(dir, PeopleDir), 0o755))
			for _, name := range files {
				must(t, os.WriteFile(filepath.Join(dir, name), content, 0o644))
			}
			got, err := ReadAndVerify(dir, start.accepted)
			must(t, err)
			for id, m := range got.Machines {
				must(t, checkMachine(&m.Value, id))
			}
		}
	})
}

func TestDistrustKeepsLinkThatMemberHasChosen(t *testing.T) {
	f := newFixture(t)
	renamed := f.accepted.Machines[db].Value
	renamed.Name = "renamed"
	must(t, f.as(f.mo).writeMachine(renamed))
	f.read()
	f.changeList(f.dana, false, f.removeMo)
	if f.accepted.Machines[db].Value.Link == nil || f.accepted.Machines[web].Value.Link != nil {
		t.Errorf("want only dana's link, got %+v", f.accepted.Machines)
	}
}

func TestUpgradeGivesNewComputerLostEntries(t *testing.T) {
	f := newFixture(t)
	must(t, os.Remove(f.path(SettingsFile)))
	must(t, f.as(f.stranger).writeMachine(machine(web, "evil.example")))
	f.read()

	//lint:ignore SA1019 released programs accept only X25519 keys
	identity, err := age.GenerateX25519Identity()
	must(t, err)
	w := f.as(f.dana)
	w.WorkstationAgeKey = identity.Recipient().String()
	must(t, w.Upgrade(teamlist.CarrierGit))
	must(t, RemoveOldFormatFiles(f.dir))
	f.read()

	f.accepted = InitialAcceptedState(f.accepted.View.ListDigest)
	f.wantProblem("")
	if !f.accepted.View.Mode().IsUpgraded() || f.accepted.Settings == nil || f.accepted.Machines[web].Value.Link.Host != "web.example" {
		t.Errorf("got %+v", f.accepted)
	}
}
