package teamdir

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// model is a team in which one person turns dishonest. She has her keys and her old checkouts, and can push. The plane and
// the depot are on her side: they drop, delay and repeat updates and confirmations.
type model struct {
	t      *testing.T
	random *rand.Rand
	honest []*computer // administrators
	her    *computer
	mo     person
	repo   string   // what was pushed
	old    []string // earlier states of the repository
	people int
	depot  testDepot // replaces the repository, unless it is nil

	machines  []string            // the directories of agents
	updates   []teamlist.Update   // every update that somebody has sent
	confirmed [][]teamlist.Digest // every list that each machine has confirmed

	herKeys  []person
	removal  teamlist.Digest // the list that removes her, or ""
	narrowed teamlist.Digest // the list that limits mo, or ""
	done     bool
}

func pick[T any](m *model, from []T) T { return from[m.random.IntN(len(from))] }

func (m *model) newPerson() person {
	m.people++
	return newPerson(m.t, fmt.Sprintf("p%d", m.people))
}

// admin returns an honest computer that a command would let change the list, or nil.
func (m *model) admin() *computer {
	c := pick(m, m.honest)
	if v := c.read(); v.CheckoutBehind || v.Chain.ListWithheld || !c.accepted.Chain.listsInForce.CurrentList.IsAdmin(c.fingerprint()) {
		return nil
	}
	return c
}

// deliver gives a machine an update as any order brings it. The machine then confirms what it holds.
func (m *model) deliver(i int, u teamlist.Update) {
	u, err := teamlist.ParseUpdate(u.Format())
	must(m.t, err)
	delivery := signers.TeamListDelivery{Update: u, IsFromFullSigner: func() bool { return true }, UpdateAuthorizedKeys: func(signerfile.TeamList) error { return nil }}
	_, err = signers.ApplyDelivery(m.t.Context(), m.machines[i], delivery)
	must(m.t, err)
	m.confirmed[i] = append(m.confirmed[i], signers.ReadTeamChain(m.machines[i]).CurrentList.Digest)
}

// syncMachine does what agentd signers sync does.
func (m *model) syncMachine(i int, inForce *teamlist.Membership) error {
	return signers.AcceptTeamList(m.t.Context(), m.machines[i], inForce.TeamListWithUpdate(inForce.InitialUpdate()), signers.LocalChangeNumber, func(change signers.TeamListChange) error {
		_, _, err := signers.SyncWithTeamList(m.machines[i], change.TeamList, false, signers.LocalChangeNumber)
		return err
	})
}

func (m *model) signer(i int, p person) (wire.Signer, bool) {
	keys, err := signers.List(m.machines[i])
	must(m.t, err)
	return signerfile.Find(keys, p.fingerprint())
}

// sync reaches the machines that are awake.
func (m *model) sync(c *computer) {
	if c.read().Chain.ListWithheld {
		return
	}

	u := c.accepted.Chain.ListsToSend.UpdateSince("")
	m.updates = append(m.updates, u)
	for i := range m.machines {
		if m.random.IntN(3) == 0 {
			continue
		}
		m.deliver(i, u)
		if _, isSigner := m.signer(i, c.person); isSigner && m.random.IntN(2) == 0 {
			_ = m.syncMachine(i, c.accepted.Chain.ListsToSend) // the machine can refuse the list
		}
	}
}

func (m *model) honestStep() {
	switch c := m.admin(); m.random.IntN(7) {
	case 0:
		if c != nil {
			c.editList(true, adding(m.newPerson(), false))
		}
	case 1:
		if c != nil && m.narrowed == "" && c.accepted.View.MemberList.Member("mo") != nil {
			c.editList(true, limiting(m.mo, "uptime"))
			m.narrowed = c.accepted.View.Chain.CurrentListPin
		}
	case 2, 3:
		c = pick(m, m.honest)
		m.pull(c)
		_, err := c.writer().RestoreMissing()
		must(m.t, err)
		m.mergeIfPossible(c)
		m.push(c)
	default:
		m.sync(pick(m, m.honest))
	}
}

func (m *model) mergeIfPossible(c *computer) {
	c.read()
	sides := c.accepted.Chain.listChain.Heads()
	if len(sides) > 1 && !slices.ContainsFunc(sides, func(s *teamlist.SignedList) bool { return !s.IsAdmin(c.fingerprint()) }) {
		c.merge()
	}
}

func (m *model) pull(c *computer) {
	if m.depot == nil {
		copyFiles(m.t, c.dir, m.repo)
		return
	}
	must(m.t, c.mirror.Fetch(m.t.Context()))
}

func (m *model) push(c *computer) {
	if m.depot != nil {
		_ = c.exchange()                        // the depot can refuse it
		m.old = append(m.old, m.her.snapshot()) // without a repository, she has only her own copies
		return
	}
	copyFiles(m.t, m.repo, c.dir)
	m.old = append(m.old, c.snapshot())
}

// herStep uses an old checkout, on a computer that has never heard of her removal.
func (m *model) herStep() {
	her := m.her
	switch m.random.IntN(6) {
	case 0:
		her.accepted = InitialAcceptedState(string(her.accepted.View.Chain.IdentityDigest))
		her.checkOut(pick(m, m.old))
	case 1:
		key := m.newPerson()
		m.herKeys = append(m.herKeys, key)
		must(m.t, her.writer().WriteKeyAddition(her.name, KindKey, key.line()))
		m.sync(her)
	case 2:
		her.read()
		if m.removal != "" && her.accepted.Chain.listsInForce.CurrentList.IsAdmin(her.fingerprint()) {
			key := m.newPerson()
			m.herKeys = append(m.herKeys, key)
			her.editList(true, adding(key, true))
			m.sync(her)
			m.push(her)
		}
	case 3:
		m.push(her)
	case 4: // a revert, which a colleague pulls
		if m.depot != nil { // the depot has no such request, but can forget by itself
			m.push(pick(m, m.honest))
			return
		}
		must(m.t, os.RemoveAll(m.repo))
		copyFiles(m.t, m.repo, pick(m, m.old))
		pick(m, m.honest).checkOut(m.repo)
	case 5:
		if len(m.updates) > 0 {
			m.deliver(m.random.IntN(len(m.machines)), pick(m, m.updates))
		}
	}
}

// isDone reports whether an honest computer can find, for each machine, a confirmation of a list that follows "list".
func (m *model) isDone(list teamlist.Digest) bool {
	return list != "" && slices.ContainsFunc(m.honest, func(c *computer) bool {
		follows := func(d teamlist.Digest) bool {
			return c.accepted.Chain.listsInForce.IsCurrentOrAncestor(d) && c.accepted.Chain.listChain.IsSameOrDescendant(d, list)
		}
		return !slices.ContainsFunc(m.confirmed, func(all []teamlist.Digest) bool { return !slices.ContainsFunc(all, follows) })
	})
}

// afterRemoval is a name that a machine gets after her removal.
const afterRemoval = "after-removal"

// useDepot moves the team to a depot, while her computer has all keys.
func (m *model) useDepot(isHonest bool) {
	dana := m.honest[0]
	must(m.t, m.her.writer().WriteKeyAddition(m.her.name, KindComputer, m.her.own.PublicKey()))
	dana.pull(m.her)
	dishonest := new(dishonestDepot)
	m.depot = dishonest
	if isHonest {
		m.depot = startDepot(dana)
	}

	dana.moveTo(m.depot, m.honest[1], m.her)
	lies := rand.New(rand.NewPCG(m.random.Uint64(), 0))
	dishonest.shows = func(packs []depot.DirectoryPack) []depot.DirectoryPack {
		packs[lies.IntN(len(packs))].MemberLists = nil
		return slices.DeleteFunc(packs, func(depot.DirectoryPack) bool { return lies.IntN(3) == 0 })
	}
}

// checkDepot runs after the last step. No depot can show her a later change. An honest one brings it to both administrators.
func (m *model) checkDepot() {
	for _, c := range slices.Concat(m.honest, m.honest) {
		m.pull(c)
		m.mergeIfPossible(c)
		m.push(c)
	}

	dishonest, lies := m.depot.(*dishonestDepot)
	if lies {
		dishonest.shows = nil
	}

	herErr := m.her.mirror.Fetch(m.t.Context())
	if m.her.hasText(afterRemoval) {
		m.t.Error("she has read a change from after her removal")
	}

	for _, c := range m.honest {
		if !lies && (herErr == nil || !c.hasText(afterRemoval) || c.accepted.View.Chain.CurrentListPin != c.mirror.DepotListDigest()) {
			m.t.Errorf("%s does not have what the depot has, or she still reads there (%v)", c.name, herErr)
		}
	}
}

func (m *model) check() {
	m.done = m.done || m.isDone(m.removal)
	narrowed := m.isDone(m.narrowed)
	for i := range m.machines {
		for _, key := range m.herKeys {
			if _, works := m.signer(i, key); works && m.done {
				m.t.Fatalf("the removal is done, but her key %s works on machine %d", key.name, i)
			}
		}
		if key, works := m.signer(i, m.mo); works && narrowed && !key.HasAllowlist() {
			m.t.Fatalf("mo has all rights again on machine %d", i)
		}
	}
}

func playModel(t *testing.T, carrier string, seed uint64, sheIsAdmin bool) (done bool) {
	dana, ada, mo := newTeam(t)
	ira := newPerson(t, "ira")
	dana.editList(true, adding(ira, sheIsAdmin))
	ada.pull(dana)

	m := &model{t: t, random: rand.New(rand.NewPCG(seed, 0)), honest: []*computer{dana, ada}, her: dana.clone("ira"), mo: mo.person,
		repo: filepath.Join(t.TempDir(), "repo"), herKeys: []person{ira}, confirmed: make([][]teamlist.Digest, 3)}
	if carrier != "git" {
		m.useDepot(carrier == "honest depot")
	}

	m.push(dana)
	for i := range m.confirmed {
		m.machines = append(m.machines, t.TempDir())
		must(t, m.syncMachine(i, dana.accepted.Chain.ListsToSend))
	}

	for step := range 50 {
		switch {
		case m.removal == "" && step > 5:
			if c := m.admin(); c != nil {
				c.editList(true, removing(ira))
				m.removal = c.accepted.View.Chain.CurrentListPin
				c.edit(web, renaming(afterRemoval))
			} else {
				m.honestStep()
			}
		case m.random.IntN(5) < 2:
			m.herStep()
		default:
			m.honestStep()
		}

		m.check()
	}

	if m.depot != nil {
		m.checkDepot()
	}

	return m.done
}

func TestRemovalThatIsDoneStaysDone(t *testing.T) { // R46
	tier.Slow(t)
	for carrier, plays := range map[string]int{"git": 9, "honest depot": 3, "dishonest depot": 3} {
		t.Run(carrier, func(t *testing.T) { playModels(t, carrier, plays) })
	}
}

func playModels(t *testing.T, carrier string, plays int) {
	done := 0
	for seed := range uint64(plays) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if playModel(t, carrier, seed, seed%3 > 0) {
				done++
			}
		})
	}

	if done == 0 {
		t.Error("no play has reached a finished removal, so the model shows nothing")
	}
	t.Logf("%d of %d plays have reached a finished removal", done, plays)
}
