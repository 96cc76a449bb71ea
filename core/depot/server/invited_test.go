package server

import (
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestInvitationAddsOneSignerWhileItsLineStays(t *testing.T) {
	f := newFixture(t)
	early, late := secret.New("fd_"), secret.New("fd_")
	line := func(s secret.Text) string {
		return invitation.AtDepot{Digest: s.Digest(), ExpiresAt: time.Now().Add(10 * time.Minute)}.Line()
	}
	must(t, os.WriteFile(f.config.Signers, []byte(line(early)+line(late)), 0o600))
	accept := func(s secret.Text, by ssh.Signer) error {
		return f.AcceptInvitation(t.Context(), s, signerfile.Of(by.PublicKey()).Key)
	}
	reserve := func(by ssh.Signer) error {
		_, err := f.Reserve(t.Context(), need(by, wire.NamespaceRoom, time.Hour, 1))
		return err
	}
	refused := func(err error, words string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("want %q, got %v", words, err)
		}
	}
	other := newSigner(t)

	refused(reserve(f.signer), "not in its file of signers")
	refused(accept(secret.New("fd_"), f.signer), "does not know")
	refused(f.AcceptInvitation(t.Context(), early, "no key"), "not valid")
	must(t, accept(early, f.signer))
	refused(accept(early, other), "another key")

	f.stop()
	f.ahead.Store(int64(11 * time.Minute))
	f.start()
	must(t, accept(early, f.signer))
	must(t, reserve(f.signer))
	refused(accept(late, other), "expired")
	refused(reserve(other), "not in its file of signers")

	must(t, os.WriteFile(f.config.Signers, []byte(line(late)), 0o600))
	refused(reserve(f.signer), "not in its file of signers")
}
