package agent

import (
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"filippo.io/age"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/agentd/release"
	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/agentpath"
)

type memberKey struct{ signer ssh.Signer }

func (k memberKey) PublicKey() (ssh.PublicKey, error) { return k.signer.PublicKey(), nil }

func (k memberKey) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, k.signer, namespace)
}

// agentWithSigner returns an agent that trusts one key.
func agentWithSigner(t *testing.T) (*Agent, ssh.Signer) {
	a := &Agent{Dirs: agentpath.Dirs{Data: t.TempDir()}, Getenv: func(string) string { return "" }}
	key, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	if err != nil {
		t.Fatal(err)
	}
	_, err = signers.AddOrUpdate(a.Dirs.Data, []wire.Signer{signerfile.FullAccessSigner(key.PublicKey())}, signers.LocalChangeNumber)
	if err != nil {
		t.Fatal(err)
	}
	return a, key
}

func refusalCode(err error) string {
	if refusal, ok := errors.AsType[*order.NotStartedError](err); ok {
		return refusal.Code
	}
	return fault.CodeOf(err)
}

func TestHealthCheckRequiresTrustedAuthor(t *testing.T) { // R51
	a, key := agentWithSigner(t)
	for author, want := range map[string]string{ssh.FingerprintSHA256(key.PublicKey()): "", "SHA256:removed": wire.OrderAuthorEnded} {
		a.releases = &release.Keeper{StatePath: filepath.Join(t.TempDir(), "releases"), ChecksDir: t.TempDir()}
		v := release.Version{Name: "till", Version: "v1", Number: 1, InstallSessionID: "s_1"}
		script := &release.HealthScript{
			Script: []byte("true"),
			Argv:   []wire.Exact{"verify"},
			Env:    map[string]wire.Exact{wire.AuthorEnvVar: wire.Exact(author)},
		}

		if err := a.releases.ReserveAttempt(&wire.Order{Release: &v.ReleaseMark}, v.InstallSessionID, time.Now()); err != nil {
			t.Fatal(err)
		}
		if err := a.releases.RecordAttempt(v.Name, script); err != nil {
			t.Fatal(err)
		}
		if _, err := (releaseHealthChecks{a}).loadIfAuthorValid(t.Context(), v); refusalCode(err) != want {
			t.Errorf("author %s: got %v, want code %q", author, err, want)
		}
	}
}

// agentInTeam returns an agent and its member list.
func agentInTeam(t *testing.T) (*Agent, *teamlist.SignedList) {
	a, key := agentWithSigner(t)
	//lint:ignore SA1019 released programs accept only X25519 keys
	teamKey, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}

	list := teamlist.List{TeamID: rand.Text(), VersionNumber: 1, TeamAgeKey: teamKey.Recipient().String(),
		Members: []teamlist.Member{{Name: "dana", Admin: true, Keys: []string{signerfile.FullAccessSigner(key.PublicKey()).PublicKey}}}}
	first, err := teamlist.SignList(list, memberKey{key})
	if err != nil {
		t.Fatal(err)
	}

	stored := teamlist.Update{FirstListDigest: first.Digest, HeadDigest: first.Digest, Lists: []teamlist.SignedFile{first.File}}
	if err := os.WriteFile(filepath.Join(a.Dirs.Data, agentpath.TeamChainFile), stored.Format(), 0o600); err != nil {
		t.Fatal(err)
	}

	return a, first
}

func TestOrderIsRejectedIfItsMemberListIsMissing(t *testing.T) { // R49
	a, first := agentInTeam(t)
	for head, want := range map[teamlist.Digest]string{
		first.Digest: "",
		teamlist.SignedFile("later").TextDigest(): wire.OrderListsMissing,
		"malformed": wire.OrderUnreadable,
	} {
		sent := teamlist.Update{FirstListDigest: first.Digest, HeadDigest: head}
		if err := a.memberListApplier(t.Context())(sent.Format(), func() bool { return true }); refusalCode(err) != want {
			t.Errorf("list %s: got %v, want code %q", head, err, want)
		}
	}
}

func TestMachineSignsItsListTogetherWithItsSigners(t *testing.T) { // R49
	a, first := agentInTeam(t)
	key, _ := machinekey.Derive(secret.FromString("seed"), "one")
	id := wire.NewMachineID()
	fingerprints, kinds, err := BuildSignerReport(a.Dirs.Data, t.TempDir(), id, func() *machinekey.Key { return key })
	if err != nil || len(fingerprints) != 1 || kinds.TeamReport.MemberListDigest != string(first.Digest) {
		t.Fatalf("got %v, %+v, error %v", fingerprints, kinds, err)
	}

	for name, reported := range map[string][]wire.ReportedSigner{
		"unchanged":  {{Fingerprint: fingerprints[0], Kind: wire.SignerFull}},
		"restricted": {{Fingerprint: fingerprints[0], Kind: wire.SignerLimited}},
		"hidden":     nil,
	} {
		report := wire.MachineSigners{TeamReport: kinds.TeamReport, Signers: reported}
		err := key.Public().Verify(machinekey.Signers, id, report.TextToSign(), kinds.TeamReport.Signature)
		if (err == nil) != (name == "unchanged") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
