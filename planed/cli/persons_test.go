//go:build integration

package cli_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// securityKey is a software key that signs like a touched security key (OpenSSH's
// PROTOCOL.u2f).
type securityKey struct{ private ed25519.PrivateKey }

func (k securityKey) PublicKey() ssh.PublicKey {
	pub, err := ssh.ParsePublicKey(ssh.Marshal(struct {
		Type string
		Key  []byte
		App  string
	}{ssh.KeyAlgoSKED25519, k.private.Public().(ed25519.PublicKey), "ssh:"}))
	if err != nil {
		panic(err)
	}
	return pub
}

func (k securityKey) Sign(_ io.Reader, data []byte) (*ssh.Signature, error) {
	app, msg := sha256.Sum256([]byte("ssh:")), sha256.Sum256(data)
	rest := []byte{1, 0, 0, 0, 9} // the flag for user presence, then the counter
	return &ssh.Signature{Format: ssh.KeyAlgoSKED25519, Rest: rest, Blob: ed25519.Sign(k.private, append(append(app[:], rest...), msg[:]...))}, nil
}

// A login session alone cannot admit a machine. The person must also touch their
// own security key.
func TestAdmissionNeedsTouchWithRequireTouch(t *testing.T) { // R8
	t.Parallel()
	p := newPlane(t, "--require-touch")
	_, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	key := securityKey{private}
	owner, err := p.login(key, p.invite)
	if err != nil {
		t.Fatal(err)
	}

	req := wire.AdmitRequest{InstallationDigest: secret.New("").Digest().Hex(), CredentialDigest: secret.New("fm_").Digest().Hex(), MachineName: "box"}
	_, err = owner.Admit(t.Context(), req)
	if f := fault.Of(err); f == nil || f.Code != wire.CodeTouchRequired || f.ExitStatus != fault.Refused || !strings.Contains(f.Hint, "ssh-agent") {
		t.Fatalf(`Admit: got %+v, want a fault with code wire.CodeTouchRequired, exit fault.Refused and hint containing "ssh-agent"`, f)
	}

	ch, err := owner.Challenge(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	msg := wire.AdmitTextToSign(ch.Nonce, owner.URL(), wire.AdmitTouchSubject(req.InstallationDigest, req.CredentialDigest))
	sig, err := sshsig.Sign(strings.NewReader(string(msg)), key, sshsig.HashSHA512, wire.NamespaceAdmit)
	if err != nil {
		t.Fatal(err)
	}

	req.TouchProof = &wire.Touch{Nonce: ch.Nonce, PublicKey: string(ssh.MarshalAuthorizedKey(key.PublicKey())), Signature: string(sshsig.Armor(sig))}
	if a, err := owner.Admit(t.Context(), req); err != nil || a.Status != wire.AdmitNew {
		t.Fatalf("Admit: got %+v, error %v; want Status = wire.AdmitNew and no error", a, err)
	}
}

// An invited person logs in with a key that another person already uses. The plane refuses this
// instead of logging the invited person in as the other one. After an owner has removed the key from
// the other person, the invitation works.
func TestInvitationWithKeyOfAnotherPersonIsExplained(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	dana, key := p.owner(), newKey(t)

	invite := func(name string) string {
		inv, err := dana.Invite(t.Context(), wire.PersonRequest{Name: name, Role: wire.RoleMember})
		if err != nil {
			t.Fatal(err)
		}
		return inv.InvitationSecret
	}

	if _, err := p.login(key, invite("mo")); err != nil {
		t.Fatal(err)
	}

	zoe, fingerprint := invite("zoe"), ssh.FingerprintSHA256(key.PublicKey())
	_, err := p.login(key, zoe)
	if f := fault.Of(err); f == nil || !strings.Contains(f.Msg, "the invitation is for zoe, but this key belongs to mo") ||
		!strings.HasSuffix(f.Hint, "fleet person key rm mo "+fingerprint) {
		t.Fatalf("login(key, zoe): got %+v, want a message that names mo and a hint to remove the key", f)
	}

	if _, err := dana.RemovePersonKey(t.Context(), "mo", fingerprint); err != nil {
		t.Fatal(err)
	}

	c, err := p.login(key, zoe)
	if err != nil {
		t.Fatal(err)
	}

	if who, err := c.Whoami(t.Context()); err != nil || who.Name != "zoe" {
		t.Errorf(`Whoami: got who %+v, error %v; want who.Name = "zoe" and no error`, who, err)
	}
}

// recover-owner cannot unlock a person. Only another owner can.
func TestRecoverOwnerDoesNotUnlock(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	key := newKey(t)
	dana, err := p.login(key, p.invite)
	if err != nil {
		t.Fatal(err)
	}

	inv, err := dana.Invite(t.Context(), wire.PersonRequest{Name: "ola", Role: wire.RoleOwner})
	if err != nil {
		t.Fatal(err)
	}

	ola, err := p.login(newKey(t), inv.InvitationSecret)
	if err != nil {
		t.Fatal(err)
	}

	if _, err := ola.LockPerson(t.Context(), "dana"); err != nil {
		t.Fatal(err)
	}
	if _, err := dana.Whoami(t.Context()); fault.Of(err).ExitStatus != fault.NeedPerson {
		t.Fatal("the session of a locked person is still valid:", err)
	}
	if _, err := p.login(key, ""); fault.Of(err).ExitStatus != fault.NeedPerson {
		t.Fatal("a locked person logs in:", err)
	}

	_, errOut, exit := planed(t, "recover-owner", "--data", p.dir)
	if exit != fault.Refused || !strings.Contains(errOut, "dana is locked") || !strings.Contains(errOut, "--owner") {
		t.Fatalf(`planed recover-owner: got exit %v, stderr %q; want exit fault.Refused, stderr containing "dana is locked" and "--owner"`, exit, errOut)
	}

	out, errOut, exit := planed(t, "recover-owner", "--data", p.dir, "--owner", "eve")
	if exit != 0 {
		t.Fatalf("planed recover-owner: got exit %v, stderr %q; want exit 0", exit, errOut)
	}

	invite, err := os.ReadFile(strings.TrimSpace(out))
	if err != nil {
		t.Fatal(err)
	}

	eve, err := p.login(newKey(t), string(invite))
	if err != nil {
		t.Fatal(err)
	}

	if _, err := eve.UnlockPerson(t.Context(), "dana"); err != nil {
		t.Fatal(err)
	}
	if _, err := p.login(key, ""); err != nil {
		t.Fatal(err)
	}

	// Locks survive a killed plane.
	if _, err := eve.LockPerson(t.Context(), "ola"); err != nil {
		t.Fatal(err)
	}

	p.kill()
	p.start()
	if _, err := ola.Whoami(t.Context()); fault.Of(err).ExitStatus != fault.NeedPerson {
		t.Fatal("the lock was lost when the plane was killed:", err)
	}
}
