package keyring

import (
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"testing"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"fleet.example/fleet/core/ssh/sshconfig"
)

func TestFirstKeyWithExpiringCertificate(t *testing.T) {
	for _, tt := range []struct {
		name        string
		validBefore uint64 // 0 for no certificate
		hasFile     bool
		want        bool
	}{
		{"expiring certificate", 2e9, false, true},
		{"encrypted key file", 2e9, true, true},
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

			chooser := NewChooser(h.call, new(sshconfig.Config), nil)
			defer chooser.Close()
			if got, err := chooser.Resolve(NewSource("--key", ""), nil); err != nil || got.CertExpiry.IsZero() == tt.want {
				t.Errorf("got %v (%v), want an expiry = %v", got.CertExpiry, err, tt.want)
			}
		})
	}
}

func TestAcceptedKeyIsListedFirst(t *testing.T) {
	h := newKeyHome(t)
	h.write(t, ".ssh/config", "IdentityAgent "+h.serveAgent(t))
	retired, daily := h.dir+"/.ssh/id_rsa", h.dir+"/daily"
	if err := errors.Join(writeNewKey(retired), writeNewKey(daily)); err != nil {
		t.Fatal(err)
	}

	accepted, _ := NewSource("", daily).fileOrAgentSigner(nil)
	cert := &ssh.Certificate{Key: accepted.PublicKey(), CertType: ssh.UserCert, ValidBefore: 2e9, ValidPrincipals: []string{"dana"}}
	if err := cert.SignCert(rand.Reader, accepted); err != nil {
		t.Fatal(err)
	}
	h.write(t, "daily-cert.pub", string(ssh.MarshalAuthorizedKey(cert)))

	chooser := NewChooser(h.call, &sshconfig.Config{IdentityFiles: []string{daily}, IdentityFileSet: true}, accepted.PublicKey())
	defer chooser.Close()
	if got, err := chooser.Resolve(NewSource("--key", ""), nil); got.File != retired {
		t.Errorf("a script's key: got %v (%v), want %s", got, err, retired)
	}
	if all, err := chooser.UsableKeys(); len(all) != 3 || all[0].File != daily || all[0].CertExpiry.IsZero() {
		t.Errorf("got %v (%v), want three keys, starting with the expiring %s", all, err, daily)
	}
}
