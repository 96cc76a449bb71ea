package batch

import (
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// adminKey signs member lists.
type adminKey struct {
	signer ssh.Signer
}

func (k adminKey) PublicKey() (ssh.PublicKey, error) { return k.signer.PublicKey(), nil }

func (adminKey) NeedsTouch() (bool, error) { return false, nil }

func (k adminKey) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, k.signer, namespace)
}

// clientInTeam returns the client of a new team's administrator.
func clientInTeam(t *testing.T) *Client {
	r := newResults(t)
	signer, signerErr := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	own, ownErr := depot.NewKey()
	shared, err := depot.NewKey()
	r.must(errors.Join(signerErr, ownErr, err))
	key := adminKey{signer: signer}
	list := teamlist.List{Team: rand.Text(), Number: 1, Key: shared.Reader()}
	list.Members = []teamlist.Member{{Name: "dana", Admin: true, Keys: []string{signerfile.Of(signer.PublicKey()).Key}}}
	first, err := teamlist.SignList(list, key)
	r.must(err)
	env := map[string]string{"HOME": t.TempDir()}
	dirs := localstate.DirsOf(func(name string) string { return env[name] })
	state, err := dirs.TeamState(list.Team)
	r.must(err)
	given := teamlist.Update{First: first.Digest, Head: first.Digest, Lists: []teamlist.File{first.File}}
	r.must(os.WriteFile(filepath.Join(state, localstate.TeamGivenFile), given.Format(), 0o600))
	view := &teamdir.View{Chain: &teamdir.ChainView{Identity: first.Digest, Pin: first.Digest, Key: list.Key}}
	view.List.Team = list.Team
	r.must(r.plane.Membership().Apply(t.Context(), dirs, view))
	return &Client{Finder: &Finder{Plane: r.plane}, Key: key, Depot: &localstate.Depot{Key: own}}
}

func TestOrderNamesMemberListAndAuthor(t *testing.T) { // R49, R51
	p := &Plan{by: clientInTeam(t)}
	a := &Addressee{job: &Job{Author: "SHA256:colleague"}}
	a.ID = wire.NewMachineID()
	a.audienceKey.Audience = "audience"
	a.audienceKey.EncryptionKey = "key"
	a.job.FirstOrder = "one"
	a.job.Work = orderspec.Work{Argv: []wire.Exact{"true"}, Life: time.Hour}
	p.by.Depot = nil
	if err := p.signOrders(t.Context(), []*Addressee{a}, noon); err != nil {
		t.Fatal(err)
	}
	if a.lists == nil || a.lists.Head != p.by.Plane.Team().Chain.Pin {
		t.Errorf("got lists %v", a.lists)
	}
	if got := a.order.Env[wire.AuthorVariable]; got != "SHA256:colleague" {
		t.Errorf("got author %q", got)
	}
}

func TestOutputIsNotEncryptedForOutdatedTeam(t *testing.T) { // R46
	c := clientInTeam(t)
	for _, c.lacksList = range []bool{false, true} {
		if got := slices.Contains(c.outputReaders(), c.Plane.Team().Chain.Key); got == c.lacksList {
			t.Errorf("encrypted for the team = %t, want %t", got, !c.lacksList)
		}
	}
}
