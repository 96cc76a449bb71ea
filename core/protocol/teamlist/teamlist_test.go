package teamlist

import (
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
)

// person is the key that derives from a name.
type person string

func (p person) signer() ssh.Signer {
	signer, _ := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed([]byte((string(p) + strings.Repeat(" ", 32))[:32])))
	return signer
}

func (p person) PublicKey() (ssh.PublicKey, error) { return p.signer().PublicKey(), nil }
func (p person) line() string                      { return signerfile.FullAccessSigner(p.signer().PublicKey()).PublicKey }
func (p person) fingerprint() string {
	return signerfile.FullAccessSigner(p.signer().PublicKey()).Fingerprint
}

func (p person) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, p.signer(), namespace)
}

func (p person) member(admin bool) Member {
	return Member{Name: string(p), Admin: admin, Keys: []string{p.line()}}
}

const dana, ada, mo, laptop, tablet person = "dana", "ada", "mo", "laptop", "tablet"

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newTeam() *Membership {
	//lint:ignore SA1019 released programs accept only X25519 keys
	list := List{TeamID: rand.Text(), VersionNumber: 1, TeamAgeKey: must(age.GenerateX25519Identity()).Recipient().String(),
		Members: []Member{dana.member(true), ada.member(true), mo.member(false)}}
	first := must(SignList(list, dana))
	return must(FromTrustedUpdate(Update{FirstListDigest: first.Digest, HeadDigest: first.Digest, Lists: []SignedFile{first.File}}))
}

// next returns what the administrator holds after a change of the list.
func next(h *Membership, by person, edit func(*Roster)) *Membership {
	roster := h.CurrentList.Clone()
	edit(&roster)
	s := must(SignList(List{TeamAgeKey: h.CurrentList.TeamAgeKey, Roster: roster}, by, h.CurrentList))
	return must(h.WithUpdate(Update{FirstListDigest: s.FirstDigest, HeadDigest: s.Digest, Lists: []SignedFile{s.File}}, nil))
}

func withKey(h *Membership, by, key person) *Membership {
	u := h.UpdateSince(h.CurrentList.Digest)
	u.Additions = []SignedFile{must(SignAddition(KindKey, key.line(), h.CurrentList.Digest, by))}
	return must(h.WithUpdate(u, nil))
}

func remove(p person) func(*Roster) {
	return func(r *Roster) {
		r.Members = slices.DeleteFunc(r.Members, func(m Member) bool { return m.Name == string(p) })
		r.FormerKeys = append(r.FormerKeys, FormerKey{MemberName: string(p), Fingerprint: p.fingerprint()})
	}
}

func TestPartyAcceptsOnlyDescendant(t *testing.T) { // R46
	start := newTeam()
	inForce := next(start, dana, remove(ada))
	afterwards := next(inForce, dana, remove(mo))

	forged := List{
		DocumentKind:      kindList,
		TeamID:            inForce.CurrentList.TeamID,
		VersionNumber:     3,
		FirstDigest:       start.CurrentList.Digest,
		TeamAgeKey:        inForce.CurrentList.TeamAgeKey,
		Roster:            start.CurrentList.Roster,
		SignerFingerprint: ada.fingerprint(),
	}

	fork := next(start, ada, remove(dana))
	byHer := func(previous ...Digest) Update {
		forged.PreviousDigests = previous
		f := must(signJSON(forged, ada))
		return Update{FirstListDigest: forged.FirstDigest, HeadDigest: f.TextDigest(), Lists: []SignedFile{fork.CurrentList.File, f}}
	}

	for name, test := range map[string]struct {
		update Update
		head   *Membership
		err    error
	}{
		"a later list":                     {afterwards.UpdateSince(inForce.CurrentList.Digest), afterwards, nil},
		"an earlier list":                  {start.UpdateSince(""), inForce, nil},
		"a fork":                           {fork.UpdateSince(""), nil, ErrFork},
		"a list after a missing one":       {next(afterwards, dana, func(*Roster) {}).UpdateSince(afterwards.CurrentList.Digest), nil, ErrGap},
		"another team":                     {newTeam().UpdateSince(""), nil, ErrOtherTeam},
		"a list by a former administrator": {byHer(inForce.CurrentList.Digest), nil, ErrGap},
		"a join by one side":               {byHer(fork.CurrentList.Digest, inForce.CurrentList.Digest), nil, ErrGap},
	} {
		got, err := inForce.WithUpdate(must(ParseUpdate(test.update.Format())), nil)
		if !errors.Is(err, test.err) || err == nil && got.CurrentList.Digest != test.head.CurrentList.Digest {
			t.Errorf("%s: WithUpdate: got %v, want the error or head of this case", name, err)
		}
	}
}

func TestAddedKeysFollowKeyThatAddedThem(t *testing.T) { // R46
	admin := newTeam() // has not heard of the additions
	machine := withKey(withKey(admin, ada, laptop), laptop, tablet)
	if key, counts := FindKey(machine.Keys, tablet.fingerprint()); !counts || key.Admin || key.Comment != "ada" {
		t.Fatalf("the added key is %+v", key)
	}

	limited := next(admin, dana, func(r *Roster) { r.Member("ada").Keys = []string{`command="uptime" ` + ada.line()} })
	if key, counts := FindKey(must(machine.WithUpdate(limited.UpdateSince(""), nil)).Keys, tablet.fingerprint()); counts {
		t.Errorf("after a narrowing, the added key is %+v", key)
	}

	removed := next(admin, dana, remove(ada))
	returned := next(removed, dana, func(r *Roster) { *r = admin.CurrentList.Roster })
	for _, h := range []*Membership{removed, returned} {
		replayed := h.UpdateSince("")
		replayed.Additions = machine.UpdateSince("").Additions
		if keys := must(machine.WithUpdate(replayed, nil)).Keys; len(keys) != len(h.Keys) {
			t.Errorf("under list %d, the machine has %+v", h.CurrentList.VersionNumber, keys)
		}
	}
}

func FuzzApply(f *testing.F) {
	inForce := newTeam()
	f.Add(withKey(next(inForce, dana, remove(ada)), mo, laptop).UpdateSince("").Format())
	f.Add(next(inForce, dana, remove(ada)).SnapshotUpdate(0).Format())
	f.Add(next(inForce, dana, remove(ada)).StepUpdates(inForce.CurrentList.Digest, 0)[0].Format())
	f.Add([]byte("# chain list AAAA\n"))

	f.Fuzz(func(t *testing.T, text []byte) {
		u, err := ParseUpdate(text)
		if err != nil {
			return
		}
		if staged, _ := inForce.StageStep(u, nil); staged != nil && !LoadStaged(staged.Format()).continuesFrom(inForce) {
			t.Error("the staged lists do not continue the party's")
		}
		if got, err := inForce.WithUpdate(u, nil); err == nil && !got.IsCurrentOrAncestor(inForce.CurrentList.Digest) {
			t.Error("the party has left its list")
		}
	})
}
