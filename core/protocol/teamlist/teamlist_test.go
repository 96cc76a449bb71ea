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
func (p person) line() string                      { return signerfile.FullSigner(p.signer().PublicKey()).Key }
func (p person) fingerprint() string {
	return signerfile.FullSigner(p.signer().PublicKey()).Fingerprint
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

func newTeam() *InForce {
	//lint:ignore SA1019 released programs accept only X25519 keys
	list := List{Team: rand.Text(), Number: 1, Key: must(age.GenerateX25519Identity()).Recipient().String(),
		Roster: Roster{Members: []Member{dana.member(true), ada.member(true), mo.member(false)}}}
	first := must(SignList(list, dana))
	return must(FromFirstUpdate(Update{First: first.Digest, Head: first.Digest, Lists: []File{first.File}}))
}

// next returns what the administrator holds after a change of the list.
func next(h *InForce, by person, edit func(*Roster)) *InForce {
	roster := h.Head.Clone()
	edit(&roster)
	s := must(SignList(List{Key: h.Head.Key, Roster: roster}, by, h.Head))
	return must(h.Apply(Update{First: s.First, Head: s.Digest, Lists: []File{s.File}}, nil))
}

func withKey(h *InForce, by, key person) *InForce {
	u := h.UpdateSince(h.Head.Digest)
	u.Additions = []File{must(SignAddition(KindKey, key.line(), h.Head.Digest, by))}
	return must(h.Apply(u, nil))
}

func remove(p person) func(*Roster) {
	return func(r *Roster) {
		r.Members = slices.DeleteFunc(r.Members, func(m Member) bool { return m.Name == string(p) })
		r.Former = append(r.Former, FormerKey{Name: string(p), Fingerprint: p.fingerprint()})
	}
}

func TestPartyAcceptsOnlyDescendant(t *testing.T) { // R46
	start := newTeam()
	inForce := next(start, dana, remove(ada))
	afterwards := next(inForce, dana, remove(mo))

	forged := List{
		Kind:   kindList,
		Team:   inForce.Head.Team,
		Number: 3,
		First:  start.Head.Digest,
		Key:    inForce.Head.Key,
		Roster: start.Head.Roster,
		Signer: ada.fingerprint(),
	}

	fork := next(start, ada, remove(dana))
	byHer := func(previous ...Digest) Update {
		forged.Previous = previous
		f := must(signJSON(forged, ada))
		return Update{First: forged.First, Head: f.Digest(), Lists: []File{fork.Head.File, f}}
	}

	for name, test := range map[string]struct {
		update Update
		head   *InForce
		err    error
	}{
		"a later list":                     {afterwards.UpdateSince(inForce.Head.Digest), afterwards, nil},
		"an earlier list":                  {start.UpdateSince(""), inForce, nil},
		"a fork":                           {fork.UpdateSince(""), nil, ErrFork},
		"a list after a missing one":       {next(afterwards, dana, func(*Roster) {}).UpdateSince(afterwards.Head.Digest), nil, ErrGap},
		"another team":                     {newTeam().UpdateSince(""), nil, ErrOtherTeam},
		"a list by a former administrator": {byHer(inForce.Head.Digest), nil, ErrGap},
		"a join by one side":               {byHer(fork.Head.Digest, inForce.Head.Digest), nil, ErrGap},
	} {
		got, err := inForce.Apply(must(ParseUpdate(test.update.Format())), nil)
		if !errors.Is(err, test.err) || err == nil && got.Head.Digest != test.head.Head.Digest {
			t.Errorf("%s: Apply: got %v, want the error or head of this case", name, err)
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
	if key, counts := FindKey(must(machine.Apply(limited.UpdateSince(""), nil)).Keys, tablet.fingerprint()); counts {
		t.Errorf("after a narrowing, the added key is %+v", key)
	}

	removed := next(admin, dana, remove(ada))
	returned := next(removed, dana, func(r *Roster) { *r = admin.Head.Roster })
	for _, h := range []*InForce{removed, returned} {
		replayed := h.UpdateSince("")
		replayed.Additions = machine.UpdateSince("").Additions
		if keys := must(machine.Apply(replayed, nil)).Keys; len(keys) != len(h.Keys) {
			t.Errorf("under list %d, the machine has %+v", h.Head.Number, keys)
		}
	}
}

func FuzzApply(f *testing.F) {
	inForce := newTeam()
	f.Add(withKey(next(inForce, dana, remove(ada)), mo, laptop).UpdateSince("").Format())
	f.Add(next(inForce, dana, remove(ada)).PinnedUpdate(0).Format())
	f.Add(next(inForce, dana, remove(ada)).Steps(inForce.Head.Digest, 0)[0].Format())
	f.Add([]byte("# chain list AAAA\n"))

	f.Fuzz(func(t *testing.T, text []byte) {
		u, err := ParseUpdate(text)
		if err != nil {
			return
		}
		if staged, _ := inForce.Stage(u, nil); staged != nil && !LoadStaged(staged.Format()).follows(inForce) {
			t.Error("the staged lists do not continue the party's")
		}
		if got, err := inForce.Apply(u, nil); err == nil && !got.HasList(inForce.Head.Digest) {
			t.Error("the party has left its list")
		}
	})
}
