package keyring

import (
	"crypto/ed25519"
	"crypto/rand"
	"testing"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"
)

func TestTemporaryKey(t *testing.T) {
	for _, tt := range []struct {
		name        string
		validBefore uint64 // 0 for no certificate
		hasFile     bool
		want        bool
	}{
		{"expiring certificate", 2e9, false, true},
		{"encrypted key file", 2e9, true, false},
		{"permanent certificate", ssh.CertTimeInfinity, false, false},
		{"no certificate", 0, false, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			h := newKeyHome(t)
			key := h.key
			if !tt.hasFile {
				_, key, _ = ed25519.GenerateKey(nil)
			}

			added := agent.AddedKey{PrivateKey: key}
			if tt.validBefore != 0 {
				signer, _ := ssh.NewSignerFromKey(key)
				added.Certificate = &ssh.Certificate{Key: signer.PublicKey(), CertType: ssh.UserCert, ValidBefore: tt.validBefore}
				added.Certificate.ValidPrincipals = []string{"dana"}
				if err := added.Certificate.SignCert(rand.Reader, signer); err != nil {
					t.Fatal(err)
				}
			}
			keys := agent.NewKeyring()
			if err := keys.Add(added); err != nil {
				t.Fatal(err)
			}
			h.write(t, ".ssh/config", "IdentityAgent "+h.serve(t, keys))

			if got := NewSource("--key", "").TemporaryUntil(h.call); got.IsZero() == tt.want {
				t.Errorf("got %v, want temporary = %v", got, tt.want)
			}
		})
	}
}
