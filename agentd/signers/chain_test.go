package signers

import (
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"filippo.io/age"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// person is a teamlist.SigningKey. The same name gives the same key.
type person string

func (p person) signer() ssh.Signer {
	seed := make([]byte, ed25519.SeedSize)
	copy(seed, p)
	return must(ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed)))
}

func (p person) PublicKey() (ssh.PublicKey, error) { return p.signer().PublicKey(), nil }

func (p person) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, p.signer(), namespace)
}

func (p person) key() wire.Signer { return signerfile.FullAccessSigner(p.signer().PublicKey()) }

const dana, ada, mo, thief, zed person = "dana", "ada", "mo", "thief", "zed"

// checkout is one computer's copy of a team.
type checkout struct {
	lists     []*teamlist.SignedList
	additions []teamlist.SignedFile
}

// newCheckout returns a team whose administrators are dana and ada, and whose member is mo.
func newCheckout() checkout {
	//lint:ignore SA1019 released programs accept only X25519 keys
	list := teamlist.List{TeamID: rand.Text(), VersionNumber: 1, TeamAgeKey: must(age.GenerateX25519Identity()).Recipient().String()}
	for _, p := range []person{dana, ada, mo} {
		list.Members = append(list.Members, teamlist.Member{Name: string(p), Admin: p != mo, Keys: []string{p.key().PublicKey}})
	}
	return checkout{lists: []*teamlist.SignedList{must(teamlist.SignList(list, dana))}}
}

func (c checkout) head() *teamlist.SignedList { return c.lists[len(c.lists)-1] }

func (c checkout) edit(by person, change func(*teamlist.Roster)) checkout {
	list := c.head().List
	list.PreviousDigests = nil
	list.Roster = list.Roster.Clone()
	change(&list.Roster)
	c.lists = append(slices.Clone(c.lists), must(teamlist.SignList(list, by, c.head())))
	return c
}

func adding(p person) func(*teamlist.Roster) {
	return func(r *teamlist.Roster) {
		r.Members = append(r.Members, teamlist.Member{Name: string(p), Keys: []string{p.key().PublicKey}})
	}
}

func removing(p person) func(*teamlist.Roster) {
	return func(r *teamlist.Roster) {
		r.Members = slices.DeleteFunc(r.Members, func(m teamlist.Member) bool { return m.Name == string(p) })
		r.FormerKeys = append(r.FormerKeys, teamlist.FormerKey{MemberName: string(p), Fingerprint: p.key().Fingerprint, RemovedAt: time.Now().UTC()})
	}
}

func (c checkout) addKey(by, added person) checkout {
	c.additions = append(slices.Clone(c.additions), must(teamlist.SignAddition(teamlist.KindKey, added.key().PublicKey, c.head().Digest, by)))
	return c
}

func (c checkout) inForce() *teamlist.Membership {
	u := teamlist.Update{FirstListDigest: c.lists[0].Digest, HeadDigest: c.head().Digest, Additions: c.additions}
	for _, s := range c.lists {
		u.Lists = append(u.Lists, s.File)
	}
	return must(teamlist.FromTrustedUpdate(u))
}

func (c checkout) list() signerfile.TeamList {
	inForce := c.inForce()
	return inForce.TeamListWithUpdate(inForce.InitialUpdate())
}

// newChainMachine returns a machine that has only the keys of the checkout.
func newChainMachine(t *testing.T, c checkout) *teamMachine {
	m := &teamMachine{t: t, data: t.TempDir()}
	m.syncs(c.list(), nil)
	return m
}

func (m *teamMachine) syncs(list signerfile.TeamList, want error) {
	m.t.Helper()
	if err := m.sync(list, false, LocalChangeNumber); !errors.Is(err, want) {
		m.t.Fatalf("want %v, got %v", want, err)
	}
}

func (m *teamMachine) gets(u teamlist.Update, byFullSigner bool, want error) {
	m.t.Helper()
	d := TeamListDelivery{Update: u, IsFromFullSigner: func() bool { return byFullSigner }, UpdateAuthorizedKeys: func(signerfile.TeamList) error { return nil }}
	if _, err := ApplyDelivery(m.t.Context(), m.data, d); !errors.Is(err, want) {
		m.t.Fatalf("want %v, got %v", want, err)
	}
}

func (m *teamMachine) hasFull(want ...person) {
	m.t.Helper()
	have := must(List(m.data))
	got := slices.DeleteFunc([]person{dana, ada, mo, thief, zed}, func(p person) bool { return !hasFullSigner(have, p.key().Fingerprint) })
	if !slices.Equal(got, want) {
		m.t.Errorf("want the full signers %v, got %v", want, got)
	}
}

func TestAddedKeyGoesWithItsOrigin(t *testing.T) { // R49
	narrowing := func(r *teamlist.Roster) { r.Member("mo").Keys = []string{`command="true" ` + mo.key().PublicKey} }
	for _, change := range []func(*teamlist.Roster){removing(mo), narrowing} {
		c := newCheckout()
		stolen := c.addKey(mo, thief).addKey(thief, zed)
		bySync, byOrder := newChainMachine(t, stolen), newChainMachine(t, stolen)
		bySync.hasFull(dana, ada, mo, thief, zed)
		c = c.edit(dana, change) // the administrator has not heard of the additions
		bySync.syncs(c.list(), nil)
		byOrder.gets(c.inForce().UpdateSince(""), false, nil)
		for _, m := range []*teamMachine{bySync, byOrder} {
			m.gets(stolen.inForce().UpdateSince(""), true, nil)
			m.hasFull(dana, ada)
		}
	}
}

func TestSyncThatLaterListOvertookKeepsThatList(t *testing.T) { // R49
	first := newCheckout()
	waiting := first.edit(dana, adding(thief))
	later := waiting.edit(dana, removing(thief)).edit(dana, adding(zed))
	m := newChainMachine(t, first)
	m.gets(later.inForce().UpdateSince(""), true, nil)

	if err := m.sync(waiting.list(), false, ChangeNumber(time.Now().Add(time.Hour).UnixMilli())); !errors.Is(err, signerfile.ErrOlderList) {
		t.Errorf("an order from an outdated checkout: %v", err)
	}
	signed := ChangeNumber(time.Now().Add(-time.Hour).UnixMilli())
	if err := m.sync(first.edit(ada, adding(thief)).list(), false, signed); !errors.Is(err, teamlist.ErrFork) {
		t.Errorf("an order from another side: %v", err)
	}
	if err := m.sync(waiting.list(), true, signed); err != nil {
		t.Errorf("an order that was current when it was signed: %v", err)
	}
	m.hasFull(dana, ada, mo, zed)
	if got := ReadTeamChain(m.data).CurrentList.Digest; got != later.head().Digest {
		t.Errorf("the machine has gone back to the list %s", got)
	}
}

func TestSyncAcceptsOnlyDescendants(t *testing.T) { // R49
	first := newCheckout()
	c := first.edit(dana, removing(ada))
	m := newChainMachine(t, c)
	fork := first.edit(ada, adding(thief)).edit(ada, adding(zed)).list()
	flat := c.list()
	flat.ChainUpdateText = nil
	m.syncs(first.list(), signerfile.ErrOlderList)
	m.syncs(fork, teamlist.ErrFork)
	m.syncs(newCheckout().list(), teamlist.ErrOtherTeam)
	m.syncs(flat, teamlist.ErrUnchained)
	padded := c.list()
	padded.Signers = append(padded.Signers, thief.key())
	m.syncs(padded, nil)
	m.hasFull(dana, mo)

	other := newCheckout().edit(ada, func(r *teamlist.Roster) { r.Members = r.Members[1:2] }).list()
	other.ReplaceOtherChain = true
	m.syncs(other, nil)
	m.hasFull(ada)
}

func TestOrderBringsLists(t *testing.T) { // R49
	first := newCheckout()
	m := newChainMachine(t, first)
	second := first.edit(dana, removing(mo))
	third := second.edit(dana, adding(zed))
	m.gets(third.inForce().UpdateSince(second.head().Digest), true, teamlist.ErrGap)
	m.hasFull(dana, ada, mo)
	m.gets(third.inForce().UpdateSince(first.head().Digest), false, nil)
	for _, ignored := range []checkout{first, first.edit(ada, adding(thief)), newCheckout()} {
		m.gets(ignored.inForce().UpdateSince(""), true, nil)
		m.hasFull(dana, ada, zed)
	}
}

func TestOrderBeginsChainOnlyInItsTeam(t *testing.T) { // R49
	c := newCheckout()
	m := newChainMachine(t, c)
	if err := os.WriteFile(filepath.Join(m.data, agentpath.TeamChainFile), []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	next := c.edit(dana, adding(zed)).inForce().UpdateSince("")
	m.gets(newCheckout().edit(dana, adding(thief)).inForce().UpdateSince(""), true, nil)
	m.gets(next, false, nil)
	m.hasFull(dana, ada, mo)
	m.gets(next, true, nil)
	m.hasFull(dana, ada, mo, zed)
}

func TestKeyTakenOffMachineCannotReturnByOrder(t *testing.T) { // R49
	c := newCheckout()
	m := newChainMachine(t, c)
	must(Remove(m.data, []string{ada.key().Fingerprint, mo.key().Fingerprint}, 1))
	m.gets(c.edit(ada, adding(thief)).inForce().UpdateSince(""), false, nil)
	m.gets(c.addKey(mo, thief).inForce().UpdateSince(""), false, nil)
	m.hasFull(dana)
	m.gets(c.edit(dana, adding(zed)).inForce().UpdateSince(""), true, nil)
	m.hasFull(dana, zed)
}

// The removal is from the machine's future, as on a board that has booted in 1970.
func TestSlowClockLetsNoDelayedOrderUndoRemoval(t *testing.T) { // R37, R49
	removedAt := time.Now().AddDate(50, 0, 0).UTC()
	c := newCheckout()
	m := newChainMachine(t, c)
	c = c.edit(dana, func(r *teamlist.Roster) {
		removing(mo)(r)
		r.FormerKeys[0].RemovedAt = removedAt
	})

	m.gets(c.inForce().InitialUpdate(), true, nil)
	m.hasFull(dana, ada)
	delayed := ChangeNumber(removedAt.Add(-time.Hour).UnixMilli())
	if _, err := AddOrUpdate(m.data, []wire.Signer{mo.key()}, delayed); !errors.Is(err, ErrRemovedSince) {
		t.Errorf("want the addition refused, got %v", err)
	}
}

func TestKeyThatOlderAgentTookFromLimitedKeyEnds(t *testing.T) { // R46
	c := newCheckout().edit(dana, func(r *teamlist.Roster) { r.Member("mo").Keys = []string{`command="true" ` + mo.key().PublicKey} })
	m := newChainMachine(t, c)
	stored := c.inForce().UpdateSince("")
	stored.Additions = c.addKey(mo, zed).additions
	if err := os.WriteFile(filepath.Join(m.data, agentpath.TeamChainFile), stored.Format(), 0o600); err != nil {
		t.Fatal(err)
	}
	must(AddOrUpdate(m.data, []wire.Signer{must(teamlist.ParseSignerLine(`command="true" ` + zed.key().PublicKey))}, LocalChangeNumber))
	m.gets(c.edit(dana, removing(mo)).inForce().UpdateSince(""), false, nil)
	m.accepts(dana.key(), ada.key())
}
