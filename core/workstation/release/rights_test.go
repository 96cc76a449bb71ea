package release

import (
	"crypto/ed25519"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/localstate/statetest"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
	"fleet.example/fleet/core/workstation/release/storage"
)

// publicOnly is a key that cannot sign.
type publicOnly struct {
	batch.Key
	public ssh.PublicKey
}

func (k publicOnly) PublicKey() (ssh.PublicKey, error) { return k.public, nil }

func TestLimitedKeyCannotManageRelease(t *testing.T) { // R53
	public, _ := ssh.NewPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
	full := wire.Signer{Fingerprint: ssh.FingerprintSHA256(public)}
	r := &history.Release{Name: "till", Rights: history.Rights{CurrentKeys: []teamlist.Key{{Signer: full}}}}
	client := &batch.Client{SigningKey: publicOnly{public: public}}
	s := &Snapshot{client: client, shelf: &storage.Shelf{Client: client}, releases: []*history.Release{r}}
	if err := s.markUrgentRequireFullKey(r); err != nil {
		t.Fatal(err)
	}

	r.Rights.CurrentKeys[0].OrdersOnly = true
	r.Rights.CurrentKeys[0].Limits = &wire.SignerLimits{PublishableReleases: []string{"till"}}
	errs := map[string]error{"back": s.markUrgentRequireFullKey(r)}
	_, errs["promote"] = s.PlanPromote(t.Context(), r, planner.Promotion{}, planner.PromoteOptions{})
	_, errs["rm"] = s.Remove(t.Context(), r)
	_, errs["get"] = s.Export(t.Context(), r, "v1", t.TempDir(), false)
	_, errs["keep"] = s.DescribeHeldOrUndecided(r)

	client.Finder = &batch.Finder{Plane: statetest.NewPlaneInTeam(t)}
	errs["--accept-gap"] = s.acceptGapsFrom(t.Context(), r, 0)
	_, errs["sync"] = s.Sync(t.Context(), SyncOptions{})
	for verb, err := range errs {
		if fault.CodeOf(err) != wire.CodeForbidden {
			t.Errorf("%s: got %v", verb, err)
		}
	}
}

func TestReleaseIsNotChangedWhileListIsInDoubt(t *testing.T) { // R46
	public, _ := ssh.NewPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
	full := wire.Signer{Fingerprint: ssh.FingerprintSHA256(public)}
	r := &history.Release{Name: "till", Rights: history.Rights{CurrentKeys: []teamlist.Key{{Signer: full}}}}
	p := statetest.NewPlaneInTeam(t)
	p.Team().Chain.ListWithheld = true
	client := &batch.Client{Finder: &batch.Finder{Plane: p}, SigningKey: publicOnly{public: public}}
	shelf := &storage.Shelf{Client: client, Team: p.Team()}

	want := fault.CodeOf(localstate.ForkedOrBehindError(p.Team()))
	if _, err := (&sender{client: client, shelf: shelf}).newRevision(t.Context(), r, "v1", new(history.Body)); fault.CodeOf(err) != want {
		t.Errorf("new version: got %v", err)
	}

	if err := (&Snapshot{client: client, shelf: shelf}).acceptGapsFrom(t.Context(), r, 0); fault.CodeOf(err) != want {
		t.Errorf("--accept-gap: got %v", err)
	}
}
