package localstate

import (
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"testing"

	"filippo.io/age"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestNewerListCountsOnlyIfTeamMachineSignedIt(t *testing.T) { // R46
	own, _ := machinekey.Derive(secret.FromString("seed"), "one")
	other, _ := machinekey.Derive(secret.FromString("seed"), "two")
	inForce, id := firstListInForce(t), wire.NewMachineID()
	first, later := inForce.CurrentList.Digest, teamlist.SignedFile("later").TextDigest()
	for name, c := range map[string]struct {
		by         *machinekey.Key
		team, list teamlist.Digest
	}{
		"newer":      {own, first, later},
		"known list": {own, first, first},
		"other team": {own, later, later},
		"other key":  {other, first, later},
	} {
		p := &Plane{dir: t.TempDir()}
		p.team.view = &teamdir.View{Chain: &teamdir.ChainView{IdentityDigest: first, CurrentListPin: first}}
		p.team.entriesByID = map[string]appliedEntry{id: {SigningKey: own.Public()}}
		report := wire.MachineSigners{TeamReport: &wire.TeamReport{TeamIdentity: string(c.team), MemberListDigest: string(c.list)}}
		report.TeamReport.Signature, _ = c.by.Sign(machinekey.Signers, id, report.TextToSign())
		if got := p.MemberLists().MachineHasUnknownList(inForce, id, report); got != (name == "newer") {
			t.Errorf("%s: got unknown %t", name, got)
		}
	}
}

type adminKey struct{ signer ssh.Signer }

func (k adminKey) PublicKey() (ssh.PublicKey, error) { return k.signer.PublicKey(), nil }

func (k adminKey) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, k.signer, namespace)
}

func firstListInForce(t *testing.T) *teamlist.Membership {
	key, keyErr := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	//lint:ignore SA1019 released programs accept only X25519 keys
	teamKey, err := age.GenerateX25519Identity()
	if err := errors.Join(keyErr, err); err != nil {
		t.Fatal(err)
	}

	list := teamlist.List{TeamID: rand.Text(), VersionNumber: 1, TeamAgeKey: teamKey.Recipient().String(),
		Members: []teamlist.Member{{Name: "dana", Admin: true, Keys: []string{signerfile.FullAccessSigner(key.PublicKey()).PublicKey}}}}
	first, err := teamlist.SignList(list, adminKey{key})
	if err != nil {
		t.Fatal(err)
	}

	inForce, err := teamlist.FromTrustedUpdate(teamlist.Update{FirstListDigest: first.Digest, HeadDigest: first.Digest, Lists: []teamlist.SignedFile{first.File}})
	if err != nil {
		t.Fatal(err)
	}

	return inForce
}
