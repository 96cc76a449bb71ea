package storage

import (
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/localstate/statetest"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestOnlySignedEntriesSelectMachines(t *testing.T) { // R53
	own, foreign := wire.NewMachineID(), wire.NewMachineID()
	p := readerOf(t, fmt.Sprintf(`{%q: {"labels": {"ring": "stable"}}}`, own), wire.OrderRecord{}).client.Plane
	var report wire.ReleaseReport
	rows := fmt.Appendf(nil, `{"machines": [{"id": %q, "name": "claimed", "labels": {"ring": "beta"}}, {"id": %q}]}`, own, foreign)
	if err := json.Unmarshal(rows, &report); err != nil {
		t.Fatal(err)
	}
	got, err := readMachines(p, report)
	if err != nil || len(got) != 1 || got[0].Name == "claimed" || got[0].Labels["ring"] != "stable" {
		t.Errorf("got %v, error %v", got, err)
	}
}

// publicOnly is a key that cannot sign.
type publicOnly struct {
	batch.Key
	public ssh.PublicKey
}

func (k publicOnly) PublicKey() (ssh.PublicKey, error) { return k.public, nil }

func TestRequireFullRejectsLimitedAndForeignKeys(t *testing.T) { // R53
	public, _ := ssh.NewPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
	own := ssh.FingerprintSHA256(public)
	s := &Shelf{Client: &batch.Client{SigningKey: publicOnly{public: public}}}
	for name, listed := range map[string]wire.Signer{
		"full":        {Fingerprint: own},
		"orders only": {Fingerprint: own, OrdersOnly: true},
		"limited":     {Fingerprint: own, OrdersOnly: true, Limits: &wire.SignerLimits{PublishableReleases: []string{"till"}}},
		"foreign":     {Fingerprint: "other"},
	} {
		r := &history.Release{Name: "till", Rights: history.Rights{CurrentKeys: []teamlist.Key{{Signer: listed}}}}
		if err := s.RequireFullKey(r, "promotion"); (err == nil) != (name == "full") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestNoPerMachineFileIsAddedWhileListIsInDoubt(t *testing.T) { // R46
	p := statetest.NewPlaneInTeam(t)
	p.Team().Chain.ListWithheld = true
	set := &EntrySet{shelf: &Shelf{Team: p.Team(), Client: &batch.Client{Finder: &batch.Finder{Plane: p}}}, release: new(history.Release)}
	if err := set.UploadNew(t.Context()); err != nil {
		t.Fatal(err)
	}
	set.EntriesToUpload = map[string]history.Entry{"web": {}}
	if err := set.UploadNew(t.Context()); fault.CodeOf(err) != fault.CodeOf(localstate.ForkedOrBehindError(p.Team())) {
		t.Errorf("got %v", err)
	}
}

func TestJobReadsOnlyFilesOfItsOwnVersion(t *testing.T) { // R53
	key, err := depot.NewAgeKey()
	if err != nil {
		t.Fatal(err)
	}

	s := &Shelf{Team: new(teamdir.View), Client: &batch.Client{Depot: &localstate.Depot{DecryptionKey: key}}}
	job := wire.Signer{Fingerprint: "job", OrdersOnly: true, Limits: &wire.SignerLimits{PublishableReleases: []string{"till"}}}
	r := &history.Release{Name: "till", Rights: history.Rights{CurrentKeys: []teamlist.Key{{Signer: job}, {Fingerprint: "member"}}}}
	body := &history.Body{Files: &depot.ShelfArchive{Prefix: "files"}, Env: map[string]wire.Exact{"TOKEN": "secret"}}
	files, _ := json.Marshal(body.Files)
	for signer, want := range map[string]string{"job": string(files), "member": ""} {
		sealed, err := s.SealFilesForJobs(r, &history.Revision{Signer: signer, OpenedBody: body})
		if got, _ := key.Open(sealed); err != nil || string(got) != want {
			t.Errorf("%s: got %q, error %v", signer, got, err)
		}
	}
}
