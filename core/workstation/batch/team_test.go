package batch

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/localstate/statetest"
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
	c, _ := createTeam(t, newResults(t).plane)
	return c
}

// createTeam is like clientInTeam for an existing workstation. It also returns the team's state directory.
func createTeam(t *testing.T, p *localstate.Plane) (*Client, string) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	signer, signerErr := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	own, ownErr := depot.NewAgeKey()
	shared, err := depot.NewAgeKey()
	must(errors.Join(signerErr, ownErr, err))
	key := adminKey{signer: signer}
	list := teamlist.List{TeamID: rand.Text(), VersionNumber: 1, TeamAgeKey: shared.PublicKey(),
		Members: []teamlist.Member{{Name: "dana", Admin: true, Keys: []string{signerfile.FullAccessSigner(signer.PublicKey()).PublicKey}}}}
	first, err := teamlist.SignList(list, key)
	must(err)

	env := map[string]string{"HOME": t.TempDir()}
	dirs := localstate.DirsOf(func(name string) string { return env[name] })
	state, err := dirs.TeamStateDir(list.TeamID)
	must(err)
	given := teamlist.Update{FirstListDigest: first.Digest, HeadDigest: first.Digest, Lists: []teamlist.SignedFile{first.File}}
	must(os.WriteFile(filepath.Join(state, localstate.TeamListsFile), given.Format(), 0o600))

	view := &teamdir.View{Chain: &teamdir.ChainView{IdentityDigest: first.Digest, CurrentListPin: first.Digest, TeamPublicKey: list.TeamAgeKey}}
	view.MemberList.TeamID = list.TeamID
	must(p.Membership().SetTeamAndMerge(t.Context(), dirs, view))
	return &Client{Finder: &Finder{Plane: p}, SigningKey: key, Depot: &localstate.Depot{DecryptionKey: own}}, state
}

func TestOrderNamesMemberListAndAuthor(t *testing.T) { // R49, R51
	p := &Plan{client: clientInTeam(t)}
	po := &PendingOrder{job: &Job{AuthorFingerprint: "SHA256:colleague"}}
	po.ID = wire.NewMachineID()
	po.audienceKey.Audience = "audience"
	po.audienceKey.EncryptionKey = "key"
	po.job.FirstRoundOrderID = "one"
	po.job.Work = orderspec.Work{Argv: []wire.Exact{"true"}, Lifetime: time.Hour}
	p.client.Depot = nil
	if err := p.signOrders(t.Context(), []*PendingOrder{po}, noon); err != nil {
		t.Fatal(err)
	}

	if po.memberLists == nil || po.memberLists.HeadDigest != p.client.Plane.Team().Chain.CurrentListPin {
		t.Errorf("got lists %v", po.memberLists)
	}
	if got := po.plaintextOrder.Env[wire.AuthorEnvVar]; got != "SHA256:colleague" {
		t.Errorf("got author %q", got)
	}
}

func TestOutputIsNotEncryptedForOutdatedTeam(t *testing.T) { // R46
	c := clientInTeam(t)
	for _, c.memberListOutdated = range []bool{false, true} {
		if got := slices.Contains(c.outputRecipientKeys(), c.Plane.Team().Chain.TeamPublicKey); got == c.memberListOutdated {
			t.Errorf("encrypted for the team = %t, want %t", got, !c.memberListOutdated)
		}
	}
}

func TestWithheldListStopsOnlyWorkOfOthers(t *testing.T) { // R46
	id := wire.NewMachineID()
	key, _ := machinekey.Derive(secret.FromString("seed"), "one")
	c, state := createTeam(t, statetest.NewPlaneInTeam(t, wire.Machine{ID: id}))
	team := c.Plane.Team()
	team.Chain.Carrier = teamlist.CarrierDepot
	team.Settings = &teamdir.Settings{Depot: new(teamdir.Depot)}

	err := errors.Join(c.Plane.MachineKeys().SaveSigningKey(id, key.Public()), os.WriteFile(filepath.Join(state, localstate.TeamLedgerFile), nil, 0o600))
	if err != nil {
		t.Fatal(err)
	}

	for reported, refusal := range map[teamlist.Digest]string{team.Chain.CurrentListPin: "", teamlist.SignedFile("later").TextDigest(): "team_list_older"} {
		report := wire.MachineSigners{TeamReport: &wire.TeamReport{TeamIdentity: string(team.Chain.IdentityDigest), MemberListDigest: string(reported), ListNumber: 2}}
		report.TeamReport.Signature, _ = key.Sign(machinekey.Signers, id, report.TextToSign())
		c.Client = statetest.ClientWithHandler(t, func(w http.ResponseWriter, _ *http.Request) {
			found := wire.ResolvedWord{Word: id, Machine: wire.Machine{ID: id}, Signers: &report}
			json.NewEncoder(w).Encode(wire.Resolved{Schema: wire.SchemaResolved, Found: []wire.ResolvedWord{found}})
		})

		for name, work := range map[string]struct {
			author  string
			release *wire.ReleaseMark
			want    string
		}{
			"new command":         {},
			"own retry":           {author: c.Plane.Login().KeyFingerprint()},
			"colleague's command": {author: "SHA256:colleague", want: refusal},
			"release":             {release: new(wire.ReleaseMark), want: refusal},
		} {
			to := &PendingOrder{job: &Job{AuthorFingerprint: work.author}, plaintextOrder: &wire.Order{Release: work.release}}
			if err := (&Plan{client: c}).attachMemberLists(t.Context(), []*PendingOrder{to}); fault.CodeOf(err) != work.want {
				t.Errorf("%s: got %v, want code %q", name, err, work.want)
			}
		}
	}
}
