package login

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"testing"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
)

// One key signs the message of each protocol under each namespace. Each verifier
// must accept only its own combination.
func TestSignatureWorksForOneProtocol(t *testing.T) { // R37
	_, priv, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	hard := touchKey{priv} // admissions need a security key, and logins and changes accept one too
	soft := signerOf(t, priv)
	const subject = "a machine"
	change := wire.NewAccessChange("POST", wire.PathTokens, []byte("{}"))
	namespaces := []string{wire.NamespaceLogin, wire.NamespaceAdmit, wire.NamespaceOrder, wire.NamespaceArtifact, wire.NamespaceMaterial, wire.NamespaceChange,
		"file", "git", "", "fleet-login", "fleet-login@v2"}

	protocols := map[string]struct {
		own    string
		key    ssh.Signer
		says   func(nonce string) []byte
		accept func(v *Verifier, nonce, key, sig string) error
	}{
		"login": {wire.NamespaceLogin, hard, func(nonce string) []byte { return wire.LoginTextToSign(nonce, plane) },
			func(v *Verifier, nonce, key, sig string) error {
				return take(v, wire.LoginRequest{Nonce: nonce, PlaneURL: plane, PublicKey: key, Signature: sig})
			}},
		"admission": {wire.NamespaceAdmit, hard, func(nonce string) []byte { return wire.AdmitTextToSign(nonce, plane, subject) },
			func(v *Verifier, nonce, key, sig string) error {
				s, err := v.VerifyTouch(wire.Touch{Nonce: nonce, PublicKey: key, Signature: sig}, subject)
				if err != nil {
					return err
				}
				return v.UseNonce(s)
			}},
		"change of rights": {wire.NamespaceChange, hard, func(nonce string) []byte { return wire.ChangeTextToSign(nonce, plane, change) },
			func(v *Verifier, nonce, _, sig string) error {
				parsed, err := sshsig.Unarmor([]byte(sig))
				if err != nil {
					return err
				}
				s, err := v.VerifyRightsChange(wire.ChangeSignature{Nonce: nonce, Signature: parsed.Marshal()}, change, change.Path)
				if err != nil {
					return err
				}
				return v.UseNonce(s)
			}},
		"artifact": {wire.NamespaceArtifact, soft, func(string) []byte { return []byte("a manifest") },
			func(_ *Verifier, _, key, sig string) error {
				signers, err := artifact.ParseSigners([]byte(key))
				if err != nil {
					return err
				}
				_, err = signers.Verify([]byte("a manifest"), []byte(sig))
				return err
			}},
	}

	for to, p := range protocols {
		for _, namespace := range namespaces {
			for from, other := range protocols {
				v, _ := newVerifier()
				nonce := v.NewChallenge().Nonce
				armored, err := armor(other.says(nonce), p.key, namespace)
				if err != nil {
					continue // an empty namespace cannot be signed
				}

				key := string(ssh.MarshalAuthorizedKey(p.key.PublicKey()))
				err = p.accept(v, nonce, key, armored)
				if want := namespace == p.own && from == to; (err == nil) != want {
					t.Errorf("%s's bytes under %q offered as %s: %v", from, namespace, to, err)
				}
				if err == nil && to != "artifact" { // the nonce is now used up, so a second attempt must fail
					if p.accept(v, nonce, key, armored) == nil {
						t.Errorf("%s: a signature was taken twice", to)
					}
				}
			}
		}
	}
}

func armor(msg []byte, key ssh.Signer, namespace string) (string, error) {
	sig, err := sshsig.Sign(bytes.NewReader(msg), key, sshsig.HashSHA512, namespace)
	if err != nil {
		return "", err
	}
	return string(sshsig.Armor(sig)), nil
}
