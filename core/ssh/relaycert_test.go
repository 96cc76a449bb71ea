package ssh

import (
	"crypto/ed25519"
	"crypto/rand"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
)

func TestRelayHostKeyRequiresValidCertificate(t *testing.T) { // R50
	authority, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	if err != nil {
		t.Fatal(err)
	}

	public := authority.PublicKey()
	for name, c := range map[string]struct {
		kind uint32
		flip byte
	}{"valid": {ssh.HostCert, 0}, "user certificate": {ssh.UserCert, 0}, "bad signature": {ssh.HostCert, 1}} {
		cert := &ssh.Certificate{Key: public, CertType: c.kind, ValidPrincipals: []string{wire.RelaySubcommand}, ValidBefore: ssh.CertTimeInfinity}
		if err := cert.SignCert(rand.Reader, authority); err != nil {
			t.Fatal(err)
		}
		cert.Signature.Blob[0] ^= c.flip
		if got := isValidRelayHostKey(cert, public, ""); got != (name == "valid") {
			t.Errorf("%s: got accepted %t", name, got)
		}
	}

	if isValidRelayHostKey(public, public, "") {
		t.Error("a key without a certificate is accepted")
	}
}
