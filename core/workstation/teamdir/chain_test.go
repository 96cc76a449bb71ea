package teamdir

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/teamlist"
)

func TestIndependentChangesOfOneMachineMerge(t *testing.T) {
	dana, ada, mo := newTeam(t)
	dana.edit(web, func(m *Machine) { m.Labels = map[string]string{"role": "till", "example.org/old": "yes"} })
	dana.edit(web, func(m *Machine) { delete(m.Labels, "example.org/old") })
	ada.edit(web, func(m *Machine) { m.Name = "www"; m.Labels = map[string]string{"shop": "7"} })
	mo.edit(web, func(m *Machine) { m.Link.Host = "new.example" })
	ada.pull(dana)
	ada.pull(mo)
	mo.pull(ada)

	want := machine(web, "new.example")
	want.Name = "www"
	want.Labels = map[string]string{"role": "till", "shop": "7"}

	for _, c := range []*computer{ada, mo, mo.clone("new")} {
		c.wantProblem("")
		if got := c.accepted.Machines[web].Value; !reflect.DeepEqual(got, want) {
			t.Errorf("%s has %+v", c.name, got)
		}
	}
}

func TestOneSignatureCoversManyEntries(t *testing.T) {
	dana, _, _ := newTeam(t)
	dana.touches = 0
	n, err := dana.writer().WriteChanges(Settings{PlaneURL: "https://new.example"}, []Machine{machine(web, "a.example"), machine(db, "b.example")})
	dana.wantProblem("")
	if n != 3 || err != nil || dana.touches != 1 || dana.accepted.Machines[db].Value.Link.Host != "b.example" {
		t.Errorf("%d entries with %d signatures: %v", n, dana.touches, err)
	}
}

func TestMemberChangesNeitherPlaneNorDepot(t *testing.T) { // R46
	dana, _, mo := newTeam(t)
	_, err := mo.writer().WriteChanges(Settings{PlaneURL: "https://evil.example"}, []Machine{machine(db, "db.example")})
	must(t, err)
	dana.pull(mo)
	dana.wantProblem("only an administrator")
	dana.editList(true, removing(mo.person)) // adopting her entries must not make it count
	if got := dana.read().Settings.PlaneURL; got != "https://plane.example" {
		t.Errorf("the plane is %s", got)
	}
}

func TestPusherChangesNothingInChain(t *testing.T) { // R46
	spoil := func(sub string, change func(path string, content []byte) error) func(*computer) {
		return func(c *computer) {
			paths, _ := filepath.Glob(filepath.Join(c.dir, sub, "*-*"))
			for _, path := range paths {
				content, _ := os.ReadFile(path)
				must(c.t, change(path, content))
			}
		}
	}

	edit := func(path string, b []byte) error {
		return os.WriteFile(path, bytes.Replace(b, []byte("k"), []byte("K"), 1), 0o644)
	}

	remove := func(path string, _ []byte) error { return os.Remove(path) }
	for name, test := range map[string]struct {
		push    func(*computer)
		problem string
	}{
		"edits an entry":   {spoil(MachinesDir, edit), "modified after it was signed"},
		"removes an entry": {spoil(MachinesDir, remove), "is missing"},
		"edits the lists":  {spoil(ListsDir, edit), "modified after it was signed"},
		"signs an entry": {func(c *computer) {
			c.clone("stranger").pushTo(c, func(s *computer) { s.edit(web, func(m *Machine) { m.Link.Host = "evil.example" }) })
		}, "is not authorized to sign"},
		"adds a key": {func(c *computer) {
			c.clone("stranger").pushTo(c, func(s *computer) { must(s.t, s.writer().WriteKeyAddition("mo", KindKey, s.line())) })
		}, "is not allowed to add keys"},
		"adds another team with the same people": {func(c *computer) {
			other, _, _ := newTeam(c.t)
			must(c.t, os.Remove(filepath.Join(other.dir, personFileName("dana"))))
			must(c.t, os.RemoveAll(filepath.Join(other.dir, KeysDir)))
			c.pull(other)
		}, "another team"},
	} {
		t.Run(name, func(t *testing.T) {
			dana, _, _ := newTeam(t)
			before := dana.accepted
			test.push(dana)
			dana.wantProblem(test.problem)

			after := dana.accepted
			if !reflect.DeepEqual(before.Machines, after.Machines) ||
				!reflect.DeepEqual(before.Settings, after.Settings) || !sameMemberKeys(before.View.People, after.View.People) {
				t.Errorf("the computer has accepted a change: %+v", after.View)
			}

			_, err := dana.writer().RestoreMissing()
			must(t, err)
			if got := dana.clone("new").accepted.Machines; !reflect.DeepEqual(before.Machines, got) {
				t.Errorf("after a restore, a new computer has %+v", got)
			}
		})
	}
}

func TestDeepKeyCostsLittleMemory(t *testing.T) {
	deep := []byte(strings.Repeat("a.", 20000) + "a = 1\n")
	dana, _, mo := newTeam(t)
	released := newFixture(t)
	for _, signer := range []person{newPerson(t, "stranger"), mo.person} {
		f, err := teamlist.Sign(deep, memoryKey{signer})
		must(t, err)
		for _, name := range []string{personFileName("mo"), machineFileName(db), unchainedListPath(3), unchainedListPath(3) + "-x"} {
			must(t, errors.Join(writeFile(dana.dir, name, f), writeFile(released.dir, name, f)))
		}

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		dana.wantProblem(machineFileName(db))
		released.wantProblem(personFileName("mo"))
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; used > 50<<20 {
			t.Errorf("the file of %s costs %d MiB", signer.name, used>>20)
		}
	}
}

func TestLeaversEntriesAreAdoptedBesideColleaguesChange(t *testing.T) { // R46
	for _, trust := range []bool{true, false} {
		dana, ada, mo := newTeam(t)
		ada.edit(web, func(m *Machine) { m.Name = "www" })
		dana.editList(trust, removing(mo.person))
		mo.edit(web, func(m *Machine) { m.Link.Host = "evil.example" })
		ada.pull(dana)
		ada.pull(mo)

		for _, c := range []*computer{ada, ada.clone("new")} {
			c.wantProblem("")
			if m := c.accepted.Machines[web].Value; m.Name != "www" || (m.Link != nil) != trust || trust && m.Link.Host != "web.example" {
				t.Errorf("trust %v: %s has %+v", trust, c.name, m)
			}
		}
	}
}

func TestSettingsOutlastTheirAdministrator(t *testing.T) {
	dana, ada, _ := newTeam(t)
	ada.editList(true, removing(dana.person))
	if s := ada.clone("new").read().Settings; s == nil || s.PlaneURL != "https://plane.example" {
		t.Errorf("the settings are %+v", s)
	}
}

func TestForkIsNeverDecidedSilently(t *testing.T) { // R46
	dana, ada, mo := newTeam(t)
	zed := newPerson(t, "zed")
	dana.editList(true, limiting(mo.person, "uptime"))
	ada.editList(true, adding(zed, false))
	dana.pull(ada)
	if v := mo.pull(dana); v.MemberList.SequenceNumber != 2 || len(v.Chain.OtherForkSides) != 2 || !v.Chain.ListWithheld {
		t.Errorf("a computer without a side has list %d and %+v", v.MemberList.SequenceNumber, v.Chain)
	}

	if v := ada.pull(dana); len(v.Chain.OtherForkSides) != 1 || !v.Chain.ListWithheld {
		t.Errorf("the side on which mo has all rights is given out: %+v", v.Chain)
	}

	ada.merge()
	for _, c := range []*computer{dana, mo} {
		c.pull(ada)
		c.wantProblem("")
		limited, _ := c.gives(mo.person)
		if _, added := c.gives(zed); !added || !limited.HasAllowlist() {
			t.Errorf("%s: want both changes, got %+v", c.name, c.accepted.View.People)
		}
	}
}

func TestMergeKeepsNarrowerChange(t *testing.T) { // R46
	dana, _, mo := newTeam(t)
	spare := newPerson(t, "spare")
	type edit = func(*teamlist.Roster)

	secondKey := func(r *teamlist.Roster) { r.Member("mo").Keys = append(r.Member("mo").Keys, spare.line()) }
	for name, test := range map[string]struct {
		ours, theirs edit
		key          person
		want         string // the options of the key, or "removed"
	}{
		"common command":           {limiting(mo.person, "a", "b"), limiting(mo.person, "b", "c"), mo.person, `command="b" `},
		"no command left":          {limiting(mo.person, "a"), limiting(mo.person, "c"), mo.person, "removed"},
		"removed and promoted":     {removing(mo.person), func(r *teamlist.Roster) { r.Member("mo").Admin = true }, mo.person, "removed"},
		"new key of a leaver":      {removing(mo.person), secondKey, spare, "removed"},
		"added by a former signer": {removing(newPerson(t, "ada")), adding(spare, true), spare, "removed"},
	} {
		t.Run(name, func(t *testing.T) {
			ours := dana.clone("dana")
			theirs := dana.clone("ada")
			ours.editList(true, test.ours)
			theirs.editList(true, test.theirs)
			ours.pull(theirs)
			ours.merge()

			got := "neither a member nor removed"
			if key, counts := ours.gives(test.key); counts {
				got = key.SignerFileLine()
			} else if ours.accepted.View.MemberList.IsFormerKey(test.key.fingerprint()) {
				got = "removed"
			}

			if !strings.Contains(got, test.want) || strings.Count(got, "command=") > 1 {
				t.Errorf("got %s", got)
			}
		})
	}
}

func TestFormerAdministratorCannotJoinSides(t *testing.T) { // R46
	dana, ada, _ := newTeam(t)
	dana.editList(true, removing(ada.person))
	ada.editList(true, removing(dana.person))
	ada.pull(dana)
	if _, err := ada.writer().WriteMergedList(ada.accepted.Chain.listChain.Heads(), ada.accepted.View.MemberList.Roster); err == nil {
		t.Error("she has joined the sides")
	}

	pin := dana.accepted.View.Chain.CurrentListPin
	dana.pull(ada)
	for _, c := range []*computer{dana, dana.clone("new")} {
		if _, given := c.gives(ada.person); given || c.accepted.View.Chain.CurrentListPin != pin || len(c.accepted.View.Chain.OtherForkSides) != 1 {
			t.Errorf("%s has not kept its side: %+v", c.name, c.accepted.View.Chain)
		}
	}

	ada.accepted.View.TrustAnchor = string(pin)
	if _, err := ReadAndVerify(ada.dir, ada.accepted); !errors.Is(err, ErrOtherBranch) {
		t.Errorf("with the pin of the other side: %v", err)
	}

	if _, err := ReadAndVerify(ada.snapshot(), InitialAcceptedState("sha256:"+strings.Repeat("0", 64))); !errors.Is(err, ErrNotConfirmed) {
		t.Errorf("with an unknown pin: %v", err)
	}
}

func TestForkByRemovedAdministratorStopsNobody(t *testing.T) { // R46
	dana, ada, mo := newTeam(t)
	eve := newPerson(t, "eve")
	dana.editList(true, removing(ada.person))
	ada.editList(true, adding(eve, true))
	accomplice := ada.clone("eve")
	accomplice.editList(true, removing(mo.person))
	dana.pull(accomplice)
	if _, stays := dana.gives(mo.person); !stays {
		t.Error("the fork has removed mo")
	}

	dana.merge()
	list := dana.accepted.View.MemberList
	if _, stays := dana.gives(mo.person); !stays || !list.IsFormerKey(eve.fingerprint()) || !slices.Contains(list.ReturnedFingerprints, mo.fingerprint()) {
		t.Errorf("the merge has made %+v", list)
	}
}

func TestCheckoutWithoutAcceptedListGivesNoRightThatItLacks(t *testing.T) { // R46
	eve := newPerson(t, "eve")
	t.Run("rejected list", func(t *testing.T) {
		dana, ada, _ := newTeam(t)
		main := dana.snapshot()
		ada.editList(true, adding(eve, false))
		dana.pull(ada)
		dana.checkOut(main)
		if _, given := dana.gives(eve); given {
			t.Error("the rejected key is given out")
		}
	})

	t.Run("rejected addition", func(t *testing.T) {
		dana, _, mo := newTeam(t)
		main := dana.snapshot()
		must(t, mo.writer().WriteKeyAddition("mo", KindKey, eve.line()))
		dana.pull(mo)
		dana.checkOut(main)
		if _, given := dana.gives(eve); given {
			t.Error("the rejected key is given out")
		}
	})

	t.Run("reverted removal", func(t *testing.T) {
		dana, _, mo := newTeam(t)
		main := dana.snapshot()
		dana.editList(true, removing(mo.person))
		dana.checkOut(main)
		if _, given := dana.gives(mo.person); given {
			t.Error("the removed key is given out")
		}
	})

	t.Run("both", func(t *testing.T) {
		dana, _, mo := newTeam(t)
		main := dana.snapshot()
		dana.editList(true, removing(mo.person))
		dana.editList(true, adding(eve, false))
		if v := dana.checkOut(main); !v.CheckoutBehind || !v.Chain.ListWithheld {
			t.Errorf("got %+v", v.Chain)
		}
	})
}

func TestTeamKeyReachesOnlyFullMembers(t *testing.T) { // R46
	dana, ada, mo := newTeam(t)
	job := newPerson(t, "job")
	dana.editList(true, func(r *teamlist.Roster) { adding(job, false)(r); limiting(job, "deploy")(r) })
	ci := dana.clone("job")
	must(t, ci.writer().WriteKeyAddition("job", KindComputer, ci.own.PublicKey()))
	dana.pull(ci)
	dana.editList(true, removing(mo.person))

	laptop := dana.clone("ada")
	must(t, laptop.writer().WriteKeyAddition("ada", KindComputer, laptop.own.PublicKey()))
	if v := ada.pull(laptop); !slices.Equal(v.Chain.UnsealedWorkstations, []string{laptop.own.PublicKey()}) {
		t.Errorf("want the new laptop, got %v", v.Chain.UnsealedWorkstations)
	}

	_, err := ada.writer().ShareTeamKeys(false)
	must(t, err)
	for c, want := range map[*computer]int{dana: 2, laptop: 2, mo: 1, ci: 0} {
		c.pull(ada)
		if len(c.teamKeys) != want || want == 2 && c.teamKeys[1].PublicKey() != c.accepted.View.Chain.TeamPublicKey {
			t.Errorf("%s has %d of the team's two keys, want %d", c.name, len(c.teamKeys), want)
		}
	}
}

func TestUpgradeKeepsEntriesAndOrigins(t *testing.T) {
	f := newFixture(t)
	dana := newComputer(t, "dana")
	mo := newComputer(t, "mo")
	laptop := newPerson(t, "laptop")
	must(t, f.as(f.mo).WriteKeyAddition("mo", KindKey, laptop.line()))
	f.read()
	must(t, f.as(laptop).WriteKeyAddition("mo", KindComputer, mo.own.PublicKey()))
	f.read()
	dana.dir = f.dir
	dana.accepted = f.accepted
	mo.accepted = f.accepted
	must(t, dana.writer().Upgrade(teamlist.CarrierGit))
	must(t, RemoveOldFormatFiles(f.dir))

	v := mo.checkOut(f.dir) // without a pin
	mo.wantProblem("")
	added, _ := mo.gives(laptop)
	if v.MemberList.TeamID != f.accepted.View.MemberList.TeamID || v.MemberList.SequenceNumber != 3 || added.AddedWith != mo.fingerprint() || len(mo.teamKeys) != 1 {
		t.Errorf("got %+v", v)
	}
	if v.Settings.PlaneURL != "https://plane.example" || !reflect.DeepEqual(mo.accepted.Machines[db].Value, machine(db, "db.example")) {
		t.Errorf("got %+v and %+v", v.Settings, mo.accepted.Machines)
	}
	dana.editList(true, removing(mo.person))
	if _, stays := dana.gives(laptop); stays {
		t.Error("the added key outlasts the key that added it")
	}
	if _, err := readNextUnchainedList(f.dir, nil); err == nil {
		t.Error("the first list in the old format is still there")
	}
}

func TestUpgradeFromOlderListUndoesNoRemoval(t *testing.T) { // R46
	f := newFixture(t)
	stale := newComputer(t, "dana")
	stale.accepted = f.accepted
	stale.checkOut(f.dir)
	must(t, stale.writer().Upgrade(teamlist.CarrierGit))
	f.changeList(f.dana, true, f.removeMo)
	must(t, os.RemoveAll(f.dir))
	copyFiles(t, f.dir, stale.dir)
	f.wantProblem("an upgrade that this workstation cannot verify")
	if holder, _ := f.accepted.View.KeyHolder(f.mo.fingerprint()); holder != nil {
		t.Error("the removed member is back")
	}
}

func TestLinkWithUnusualDirNeedsConfirmation(t *testing.T) { // R46
	usual := Link{
		Host:           "h",
		Account:        "bob",
		DataDir:        "/home/bob/.local/share/fleet-agent/0a1b",
		RuntimeDir:     "/run/user/1000/fleet-agent-0a1b",
		ServiceManager: "systemd",
	}

	if got := usual.DescribeRiskyParts(); got != "" {
		t.Errorf("the usual link chooses %s", got)
	}

	for _, change := range []func(*Link){
		func(l *Link) { l.DataDir = "/home/bob/team/x" },
		func(l *Link) { l.DataDir = "/home/bob/team/.local/share/fleet-agent/0a1b" },
		func(l *Link) { l.DataDir += "/../../../../team" },
		func(l *Link) { l.Account = "root" },
		func(l *Link) { l.RuntimeDir = "/tmp/hers" },
	} {
		link := usual
		change(&link)
		if link.DescribeRiskyParts() == "" {
			t.Errorf("%+v needs no confirmation", link)
		}
	}
}

// FuzzReadChain signs the input, so that it reaches the decoders, and also uses it as it is.
func FuzzReadChain(f *testing.F) {
	dana, _, _ := newTeam(f)
	for _, file := range dana.accepted.Chain.SignedFilesByPath {
		f.Add(file.SignedText())
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		signed, err := teamlist.Sign(text, memoryKey{dana.Signer})
		must(t, err)
		dir := t.TempDir()
		copyFiles(t, dir, dana.dir)
		for _, sub := range []string{ListsDir, PeopleDir, MachinesDir, KeysDir} {
			must(t, errors.Join(os.WriteFile(filepath.Join(dir, sub, "a-1"), text, 0o644), os.WriteFile(filepath.Join(dir, sub, "a-2"), signed, 0o644)))
		}

		got, err := ReadAndVerify(dir, dana.accepted)
		must(t, err)
		for id, m := range got.Machines {
			must(t, checkMachine(&m.Value, id))
		}
	})
}
