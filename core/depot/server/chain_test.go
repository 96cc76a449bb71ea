package server

import (
	"crypto/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// memberKey is a teamlist.SigningKey.
type memberKey struct{ signer ssh.Signer }

func (k memberKey) PublicKey() (ssh.PublicKey, error) { return k.signer.PublicKey(), nil }

func (k memberKey) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, k.signer, namespace)
}

func TestDepotVerifiesChain(t *testing.T) { // R49
	f := newFixture(t)
	laptop, dana, thief := f.signer, newSigner(t), newSigner(t)
	admin := func(name string, key ssh.Signer) teamlist.Member {
		return teamlist.Member{Name: name, Admin: true, Keys: []string{signerfile.FullAccessSigner(key.PublicKey()).PublicKey}}
	}

	//lint:ignore SA1019 released programs accept only X25519 keys
	teamKey, err := age.GenerateX25519Identity()
	must(t, err)
	list := teamlist.List{TeamID: rand.Text(), VersionNumber: 1, TeamAgeKey: teamKey.Recipient().String(),
		Members: []teamlist.Member{admin("dana", dana), admin("ada", laptop)}}
	first, err := teamlist.SignList(list, memberKey{dana})
	must(t, err)

	fork, err := teamlist.SignList(list, memberKey{laptop}, first)
	must(t, err)
	lost := ssh.FingerprintSHA256(laptop.PublicKey())
	list.Members = list.Members[:1]
	list.FormerKeys = []teamlist.FormerKey{{MemberName: "ada", Fingerprint: lost, RemovedAt: time.Now().UTC()}}
	second, err := teamlist.SignList(list, memberKey{dana}, first)
	must(t, err)

	added, err := teamlist.SignAddition(teamlist.KindKey, signerfile.FullAccessSigner(thief.PublicKey()).PublicKey, first.Digest, memberKey{laptop})
	must(t, err)
	flat := func(head *teamlist.SignedList, additions ...teamlist.SignedFile) signerfile.TeamList {
		inForce, err := teamlist.FromTrustedUpdate(teamlist.Update{
			FirstListDigest: first.Digest,
			HeadDigest:      head.Digest,
			Lists:           []teamlist.SignedFile{first.File, head.File},
			Additions:       additions,
		})
		must(t, err)
		return inForce.TeamListWithUpdate(inForce.InitialUpdate())
	}

	send := func(by ssh.Signer, list signerfile.TeamList) error {
		return f.SendMemberList(t.Context(), list.Format(), func(text []byte) ([]byte, error) { return artifact.Sign(text, by, wire.NamespaceDepotTeam) })
	}
	thiefReserves := func() bool {
		_, err := f.Reserve(t.Context(), need(thief, wire.NamespaceRoom, time.Hour, depot.MaxObjectBytes))
		return err == nil
	}

	must(t, send(laptop, flat(first, added)))
	must(t, send(dana, flat(first)))
	if !thiefReserves() {
		t.Error("a checkout without an addition has ended it")
	}

	must(t, send(dana, flat(second)))
	if thiefReserves() {
		t.Error("an added key outlives the key that has added it")
	}

	unchained, seized := flat(second), flat(fork)
	unchained.ChainUpdateText = nil
	seized.ReplaceOtherChain = true // dana is not in the file of signers
	for wantText, list := range map[string]signerfile.TeamList{"newer member list": flat(first), "no signature chain": unchained, "fork": seized} {
		if err := send(dana, list); err == nil || !strings.Contains(err.Error(), wantText) {
			t.Errorf("want %q, got %v", wantText, err)
		}
	}

	for by, gets := range map[ssh.Signer]bool{dana: true, laptop: false} {
		text, _ := f.FetchMemberListChain(t.Context(), list.TeamID, func(text []byte) ([]byte, error) { return artifact.Sign(text, by, wire.NamespaceDepotTeam) })
		if _, err := teamlist.LoadMembership(text); (err == nil) != gets {
			t.Errorf("want the lists only for a member; member: %t, error: %v", gets, err)
		}
	}

	if state, err := f.TeamState(t.Context(), list.TeamID); err != nil || state.ListDigest != string(second.Digest) || !slices.Equal(state.FormerKeysInSigners, []string{lost}) {
		t.Errorf("the depot says %+v: %v", state, err)
	}
}

func TestDepotTakesLongChainInSteps(t *testing.T) { // R49
	f := newFixture(t)
	member := newSigner(t)

	//lint:ignore SA1019 released programs accept only X25519 keys
	teamKey, err := age.GenerateX25519Identity()
	must(t, err)
	list := teamlist.List{TeamID: rand.Text(), VersionNumber: 1, TeamAgeKey: teamKey.Recipient().String(),
		Members: []teamlist.Member{{Name: "dana", Admin: true, Keys: []string{signerfile.FullAccessSigner(f.signer.PublicKey()).PublicKey}}}}
	head, err := teamlist.SignList(list, memberKey{f.signer})
	must(t, err)

	all := teamlist.Update{FirstListDigest: head.Digest, HeadDigest: head.Digest, Lists: []teamlist.SignedFile{head.File}}
	send := func(inForce *teamlist.Membership, u teamlist.Update) {
		sign := func(text []byte) ([]byte, error) { return artifact.Sign(text, f.signer, wire.NamespaceDepotTeam) }
		must(t, f.SendMemberList(t.Context(), inForce.TeamListWithUpdate(u).Format(), sign))
	}

	start, err := teamlist.FromTrustedUpdate(all)
	must(t, err)
	send(start, all)
	longLine := signerfile.FullAccessSigner(member.PublicKey()).PublicKey + " " + strings.Repeat("x", 100<<10)
	list.Members = append(list.Members, teamlist.Member{Name: "mo", Keys: []string{longLine}})

	for range 20 {
		head, err = teamlist.SignList(list, memberKey{f.signer}, head)
		must(t, err)
		all.HeadDigest = head.Digest
		all.Lists = append(all.Lists, head.File)
	}

	end, err := teamlist.FromTrustedUpdate(all)
	must(t, err)
	route := end.UpdatesToSend(start.CurrentList.Digest)
	for i, u := range route {
		send(end, u)
		_, err := f.Reserve(t.Context(), need(member, wire.NamespaceRoom, time.Hour, depot.MaxObjectBytes))
		if isLast := i == len(route)-1; (err == nil) != isLast {
			t.Errorf("after text %d of %d, the new member gets: %v", i+1, len(route), err)
		}
	}

	if state, err := f.TeamState(t.Context(), list.TeamID); err != nil || state.ListDigest != string(head.Digest) || len(route) < 3 {
		t.Errorf("after %d texts, the depot says %+v: %v", len(route), state, err)
	}
}
