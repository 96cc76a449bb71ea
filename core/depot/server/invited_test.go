package server

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestInvitationAddsOneSignerWhileItsLineStays(t *testing.T) {
	f := newFixture(t)
	early, late := secret.New("fd_"), secret.New("fd_")
	line := func(s secret.Text) string {
		return invitation.DepotEntry{SecretDigest: s.Digest(), ExpiresAt: time.Now().Add(10 * time.Minute)}.SignersFileLine()
	}
	must(t, os.WriteFile(f.config.SignersFile, []byte(line(early)+line(late)), 0o600))
	accept := func(s secret.Text, by ssh.Signer) error {
		return f.AcceptInvitation(t.Context(), s, signerfile.FullAccessSigner(by.PublicKey()).PublicKey)
	}
	reserve := func(by ssh.Signer) error {
		_, err := f.Reserve(t.Context(), need(by, wire.NamespaceRoom, time.Hour, 1))
		return err
	}
	refused := func(err error, wantText string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), wantText) {
			t.Errorf("want %q, got %v", wantText, err)
		}
	}
	other := newSigner(t)

	refused(reserve(f.signer), "not in the depot's signers file")
	refused(accept(secret.New("fd_"), f.signer), "does not recognize")
	refused(f.AcceptInvitation(t.Context(), early, "no key"), "not valid")
	must(t, accept(early, f.signer))
	refused(accept(early, other), "another key")

	must(t, os.WriteFile(f.config.SignersFile, []byte(invitation.ExpireDepotEntries(line(early)+line(late))), 0o600))
	must(t, reserve(f.signer))
	refused(accept(late, other), "expired")
	must(t, os.WriteFile(f.config.SignersFile, []byte(line(early)+line(late)), 0o600))

	f.stop()
	f.ahead.Store(int64(11 * time.Minute))
	f.start()
	must(t, accept(early, f.signer))
	must(t, reserve(f.signer))
	refused(accept(late, other), "expired")
	refused(reserve(other), "not in the depot's signers file")

	must(t, os.WriteFile(f.config.SignersFile, []byte(line(late)), 0o600))
	refused(reserve(f.signer), "not in the depot's signers file")
}

func TestRemovalFromTeamEndsInvitedKey(t *testing.T) { // R46
	f := newFixture(t)
	stolen, colleague := f.signer, newSigner(t)
	invite := secret.New("fd_")
	must(t, os.WriteFile(f.config.SignersFile, []byte(invitation.DepotEntry{SecretDigest: invite.Digest(), ExpiresAt: time.Now().Add(time.Hour)}.SignersFileLine()), 0o600))
	accept := func(by ssh.Signer) error {
		return f.AcceptInvitation(t.Context(), invite, signerfile.FullAccessSigner(by.PublicKey()).PublicKey)
	}
	send := func(by ssh.Signer, number int64, former ...string) error {
		list := signerfile.TeamList{TeamID: "T", Version: number, Signers: []wire.Signer{signerfile.FullAccessSigner(colleague.PublicKey())}, RemovedFingerprints: former}
		return f.SendMemberList(t.Context(), list.Format(), func(text []byte) ([]byte, error) { return artifact.Sign(text, by, wire.NamespaceDepotTeam) })
	}
	must(t, accept(stolen))
	must(t, send(stolen, 1))
	must(t, send(stolen, 1))
	must(t, send(colleague, 2, ssh.FingerprintSHA256(stolen.PublicKey())))

	// Without the team's list, only the file of signers counts.
	must(t, os.Remove(filepath.Join(f.config.DataDir, teamsDir, "T")))
	if err := send(stolen, 1); err == nil || !strings.Contains(err.Error(), "not in the depot's signers file") {
		t.Errorf("the removed key is still a signer: %v", err)
	}
	for _, key := range []ssh.Signer{stolen, newSigner(t)} {
		if err := accept(key); err == nil || !strings.Contains(err.Error(), "was removed from a team") {
			t.Errorf("the invitation works again: %v", err)
		}
	}
}

func TestInvitedKeyHasNoRightsOfItsOwnWhileConfined(t *testing.T) { // R49
	f := newFixture(t)
	founder := signerfile.FullAccessSigner(f.signer.PublicKey())
	invite := secret.New("fd_")
	must(t, os.WriteFile(f.config.SignersFile, []byte(invitation.DepotEntry{SecretDigest: invite.Digest(), ExpiresAt: time.Now().Add(time.Hour)}.SignersFileLine()), 0o600))
	must(t, f.AcceptInvitation(t.Context(), invite, founder.PublicKey))

	for i, step := range []struct {
		name     string
		limits   *wire.SignerLimits
		wantFull bool
	}{
		{"--until", &wire.SignerLimits{ValidUntil: wire.Time{Time: time.Now().Add(time.Hour)}}, true},
		{"--allow", &wire.SignerLimits{AllowedCommands: [][]string{{"uptime"}}}, false},
		{"--view", &wire.SignerLimits{ViewOnly: true}, false},
		{"widened", nil, true},
	} {
		founder.Limits = step.limits
		keys := []wire.Signer{signerfile.FullAccessSigner(newSigner(t).PublicKey()), founder}
		must(t, f.server.storeMemberList(signerfile.TeamList{TeamID: "T", Version: int64(i + 1), Signers: keys}, ""))

		lists, err := f.server.readMemberLists()
		must(t, err)
		if err := f.server.checkMaySendList(founder.Fingerprint, "another", lists); (err == nil) != step.wantFull {
			t.Errorf("%s: starting another team: got %v, want allowed = %v", step.name, err, step.wantFull)
		}
	}
}
