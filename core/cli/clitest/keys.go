package clitest

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/pem"
	"testing"

	"golang.org/x/crypto/ssh"
)

// LoginKey is a public key whose private key no test has.
const LoginKey = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIKNkeriseWCSOXTGgKmkA9utUvx1vF6MQvo7g+3D0YDs"

// KeyPair returns a new SSH key as the contents of its private and public key files.
func KeyPair(t *testing.T) (private, public []byte) {
	t.Helper()
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	block, err := ssh.MarshalPrivateKey(key, "")
	if err != nil {
		t.Fatal(err)
	}

	p, err := ssh.NewPublicKey(pub)
	if err != nil {
		t.Fatal(err)
	}

	return pem.EncodeToMemory(block), ssh.MarshalAuthorizedKey(p)
}
