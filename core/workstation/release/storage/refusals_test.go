package storage

import (
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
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
	s := &Shelf{Client: &batch.Client{Key: publicOnly{public: public}}}
	for name, listed := range map[string]wire.Signer{
		"full":        {Fingerprint: own},
		"orders only": {Fingerprint: own, OrdersOnly: true},
		"limited":     {Fingerprint: own, OrdersOnly: true, Limits: &wire.SignerLimits{Releases: []string{"till"}}},
		"foreign":     {Fingerprint: "other"},
	} {
		r := &history.Release{Name: "till", Rights: history.Rights{Keys: []teamlist.Key{{Signer: listed}}}}
		if err := s.RequireFull(r, "promotion"); (err == nil) != (name == "full") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
