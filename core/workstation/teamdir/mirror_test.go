package teamdir

import (
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

func TestFileFromBranchIsNotUploaded(t *testing.T) { // R46
	dana, ada, mo := newTeam(t)
	dana.moveTo(startDepot(dana), ada, mo)
	mo.edit(web, renaming("from-branch"))
	dana.pull(mo)
	dana.edit(web, renaming("own-change"))
	must(t, dana.exchange())
	must(t, ada.exchange())
	if !ada.hasText("own-change") || ada.hasText("from-branch") {
		t.Error("the colleague must get the computer's own change, and no other")
	}

	ada.editList(true, adding(newPerson(t, "zed"), false))
	dana.pull(ada)
	if err := dana.exchange(); !errors.Is(err, ErrForeignList) {
		t.Errorf("with a list from a branch: %v", err)
	}
}

func TestWithheldRemovalRevealsNoLaterChange(t *testing.T) { // R46
	dana, ada, mo := newTeam(t)
	d := new(dishonestDepot)
	dana.moveTo(d, ada, mo)
	dana.editList(true, removing(mo.person))
	dana.edit(web, renaming("after-removal"))
	must(t, dana.exchange())

	d.packs[len(d.packs)-1].MemberLists = nil
	must(t, ada.exchange())
	d.packs = nil
	must(t, ada.exchange())
	must(t, mo.exchange())
	if len(d.packs) == 0 || !ada.hasText("after-removal") || mo.hasText("after-removal") {
		t.Error("the colleague must refill the depot without the later change")
	}
}

func TestDepotTakesOnlyWhatContinuesItsList(t *testing.T) { // R46
	dana, ada, mo := newTeam(t)
	dana.moveTo(startDepot(dana), ada, mo)
	ada.editList(true, adding(newPerson(t, "zed"), false))
	mo.edit(web, renaming("late"))
	dana.editList(true, adding(newPerson(t, "ira"), false))
	must(t, dana.exchange())
	for _, c := range []*computer{ada, mo} {
		if _, err := c.mirror.Upload(t.Context(), c.accepted); !depot.HasStatus(err, http.StatusConflict) {
			t.Errorf("%s without the depot's list: %v", c.name, err)
		}
	}

	must(t, mo.exchange())
	if err := ada.exchange(); !errors.Is(err, ErrUnacceptedDepotList) || !ada.hasText("late") {
		t.Errorf("the later administrator: %v", err)
	}

	if race := ada.mirror.FindConcurrentListEdit(ada.accepted, time.Now()); race == nil || len(race.ContestedMembers) > 0 || len(race.MergedRoster.Members) != 5 {
		t.Errorf("got the race %+v", race)
	}

	ada.editList(true, limiting(dana.person, "true"))
	if race := ada.mirror.FindConcurrentListEdit(ada.accepted, time.Now()); !slices.Equal(race.ContestedMembers, []string{"dana"}) {
		t.Errorf("after a change of the other signer, the contested members are %v", race.ContestedMembers)
	}

	ada.editList(true, removing(dana.person))
	if race := ada.mirror.FindConcurrentListEdit(ada.accepted, time.Now()); len(race.ContestedMembers) > 0 || race.MergedRoster.Member("ira") != nil {
		t.Errorf("after the removal of the other signer: %+v", race)
	}
}

func TestRemovalAdoptsWhatDepotTookBefore(t *testing.T) { // R46
	dana, ada, mo := newTeam(t)
	dana.moveTo(startDepot(dana), ada, mo)
	dana.editList(true, removing(mo.person))
	mo.edit(web, renaming("last-change"))
	must(t, mo.exchange())
	must(t, dana.mirror.Fetch(t.Context()))
	_, err := dana.mirror.AdoptRemovedKeyChanges(dana.writer())
	must(t, errors.Join(err, dana.exchange(), ada.exchange()))
	if name := ada.accepted.Machines[web].Value.Name; name != "last-change" {
		t.Errorf("the machine has the name %q", name)
	}
}

func TestOnlyRightfulAndUnusedInvitationsGetKeys(t *testing.T) { // R46
	dana, _, mo := newTeam(t)
	for _, key := range []Key{{Fingerprint: dana.fingerprint()}, {Fingerprint: mo.fingerprint()}, {Fingerprint: dana.fingerprint(), Limited: true}} {
		must(t, mo.writer().RecordInvitation([]Key{key}, mo.own.PublicKey(), time.Now()))
	}

	w := mo.writer()
	if open := w.Accepted.validInvitations(time.Now()); len(open) != 1 || open[0].ForFingerprint != mo.fingerprint() {
		t.Errorf("a member has opened %+v", open)
	}

	must(t, w.MarkInvitationUsed(mo.own.PublicKey(), time.Now()))
	if open := mo.writer().Accepted.validInvitations(time.Now()); len(open) > 0 {
		t.Errorf("after its use, %+v is open", open)
	}
}

func TestOnlyPresentKeysReadShelf(t *testing.T) { // R46
	ctx := t.Context()
	dana, _, mo := newTeam(t)
	d := startDepot(dana)
	identity := string(dana.accepted.View.Chain.IdentityDigest)
	shelf := d.as(mo).Shelf(identity)
	unauthenticated := depot.BuiltIn{Client: d.client}.Shelf(identity)
	reservation, err := d.as(mo).Reserve(ctx, depot.ReserveOptions{Until: time.Now().Add(time.Hour), SlotLimitBytes: 1, Sign: mo.signIn(wire.NamespaceRoom)})
	must(t, err)
	must(t, shelf.Put(ctx, reservation, "a/files.1.0", []byte("x"), time.Time{}))

	earlier := dana.accepted.View.ListDigest
	dana.moveTo(d, mo)
	const name = "a/files.2.0"
	if err := depot.WithListDigest(shelf, earlier).Put(ctx, reservation, name, []byte("x"), time.Time{}); !depot.HasStatus(err, http.StatusConflict) {
		t.Errorf("under an earlier list: %v", err)
	}

	must(t, depot.WithListDigest(shelf, dana.accepted.View.ListDigest).Put(ctx, reservation, name, []byte("x"), time.Time{}))
	link, err := shelf.ObjectURL(reservation, name)
	must(t, err)

	reads := func(s depot.Shelf, link string) [3]bool {
		_, listErr := s.List(ctx, "")
		_, getErr := s.Get(ctx, name)
		_, linkErr := d.client.Download(ctx, link)
		return [3]bool{listErr == nil, getErr == nil, linkErr == nil}
	}

	mo.touches = 0
	if got := reads(shelf, link); got != [3]bool{true, true, true} || mo.touches != 1 {
		t.Errorf("a member reads %v, with %d signatures", got, mo.touches)
	}

	if got := reads(unauthenticated, link+"0"); got != [3]bool{} {
		t.Errorf("a stranger reads %v", got)
	}
	if _, err := unauthenticated.Get(ctx, "a/files.1.0"); err != nil {
		t.Errorf("the link of an order from before the upgrade: %v", err)
	}

	dana.editList(true, removing(mo.person))
	must(t, dana.exchange())
	if got := reads(shelf, link); got != [3]bool{} || mo.exchange() == nil {
		t.Errorf("a former member reads %v, or the directory", got)
	}
}

func TestInvitationOfPersonEndsAndThatOfJobLasts(t *testing.T) { // R46
	dana, ada, mo := newTeam(t)
	d := startDepot(dana)
	dana.editList(true, limiting(mo.person, "true"))
	dana.moveTo(d, ada)
	job := ada.invite(d, "mo")
	orphan := ada.invite(d, "dana")
	must(t, dana.exchange())
	dana.editList(true, removing(ada.person))
	must(t, dana.exchange())
	if err := orphan.exchange(); !errors.Is(err, ErrNoDirectoryKey) {
		t.Errorf("after the removal of its signer: %v", err)
	}

	person := dana.invite(d, "dana")
	must(t, person.exchange())
	must(t, job.mirror.Fetch(t.Context()))
	d.ahead.Store(int64(InvitationLifetime + time.Minute))
	if err := person.exchange(); !errors.Is(err, ErrNoDirectoryKey) {
		t.Errorf("after a week: %v", err)
	}

	must(t, os.RemoveAll(job.dir))
	must(t, job.mirror.Fetch(t.Context()))
	job.wantProblem("")
	if len(job.accepted.LiveMachines()) != 1 || len(job.mirror.TeamKeysFromInvitation(job.accepted)) > 0 {
		t.Error("the job must have the machine, and no key of the team")
	}

	if err := job.mirror.Remote.AddToDirectory(t.Context(), depot.DirectoryDeposit{}); !depot.HasStatus(err, http.StatusForbidden) {
		t.Errorf("a deposit of the job: %v", err)
	}
}

func FuzzUnpack(f *testing.F) {
	content := []byte("text\n")
	for _, prefix := range []string{"members/0001", "members/../../x", "members/.x", "/x", "members/"} {
		text, _ := json.Marshal(depot.DirectoryPack{MemberLists: map[string][]byte{nameWithDigest(prefix, content): content}, SealedFiles: content})
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		var pack depot.DirectoryPack
		if json.Unmarshal(text, &pack) != nil {
			return
		}
		files := map[string]teamlist.SignedFile{}
		new(Mirror).readLedger().unpack(pack, newKeyRing(os.DevNull, parsePrivateKeys(text)), files)
		for name := range files {
			if !filepath.IsLocal(name) || fileLimits[filepath.Dir(name)] == 0 || filepath.Base(name)[0] == '.' {
				t.Errorf("a pack can write %q", name)
			}
		}
	})
}

func TestRepeatedFetchLeavesLedgerAlone(t *testing.T) { // R56
	dana, ada, mo := newTeam(t)
	dana.moveTo(startDepot(dana), ada, mo)
	dana.edit(web, renaming("changed"))
	must(t, dana.exchange())

	fetch := func() os.FileInfo {
		must(t, ada.mirror.Fetch(t.Context()))
		info, err := os.Stat(ada.mirror.LedgerPath)
		must(t, err)
		return info
	}
	if !os.SameFile(fetch(), fetch()) {
		t.Error("a job that waited for another's download wrote the ledger again")
	}
}
