package hostkey

import (
	"crypto/ed25519"
	"crypto/rand"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"
)

func TestHostCertificateMustNameHostAndBeCurrent(t *testing.T) { // R2
	authority, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	if err != nil {
		t.Fatal(err)
	}

	for name, change := range map[string]func(*ssh.Certificate){
		"valid":            func(*ssh.Certificate) {},
		"user certificate": func(c *ssh.Certificate) { c.CertType = ssh.UserCert },
		"no hosts":         func(c *ssh.Certificate) { c.ValidPrincipals = nil },
		"other host":       func(c *ssh.Certificate) { c.ValidPrincipals[0] = "db" },
		"expired":          func(c *ssh.Certificate) { c.ValidBefore = 100 },
	} {
		cert := &ssh.Certificate{Key: authority.PublicKey(), CertType: ssh.HostCert, ValidPrincipals: []string{"web"}, ValidBefore: 101}
		change(cert)
		// SignCert refuses a certificate without hosts. The signature covers all but its own length field.
		cert.SignatureKey = authority.PublicKey()
		unsigned := cert.Marshal()
		if cert.Signature, err = authority.Sign(rand.Reader, unsigned[:len(unsigned)-4]); err != nil {
			t.Fatal(err)
		}
		if err := checkHostCert(cert, "web", time.Unix(100, 0)); (err == nil) != (name == "valid") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
