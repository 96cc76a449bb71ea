package backup

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"strings"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/ca"
)

const (
	signatureFile = "signature.json"
	maxSignature  = 64 << 10 // bytes
)

type signature struct {
	RootCert         []byte `json:"root"` // DER
	IntermediateCert []byte `json:"intermediate"`
	SSHSIG           string `json:"sshsig"`
}

// SignDigest returns the content of signature.json for the digest that Writer.SignAndClose provides.
func SignDigest(authority *ca.Authority, digest string) ([]byte, error) {
	signer, err := ssh.NewSignerFromSigner(authority.IntermediateKey)
	if err != nil {
		return nil, err
	}
	sig, err := sshsig.Sign(strings.NewReader(digest), signer, sshsig.HashSHA512, wire.NamespaceBackup)
	if err != nil {
		return nil, err
	}
	return json.Marshal(signature{authority.Root.Raw, authority.Intermediate.Raw, string(sshsig.Armor(sig))})
}

// verifySignature verifies a signature, and returns the pin of its root. It ignores the certificates' times, so that an old
// backup opens.
func verifySignature(text []byte, digest string) (pin string, err error) {
	var s signature
	if err := json.Unmarshal(text, &s); err != nil {
		return "", errors.New("it has no signature")
	}

	root, rootErr := x509.ParseCertificate(s.RootCert)
	intermediate, intermediateErr := x509.ParseCertificate(s.IntermediateCert)
	sig, sigErr := sshsig.Unarmor([]byte(s.SSHSIG))
	if errors.Join(rootErr, intermediateErr, sigErr) != nil || !intermediate.IsCA || intermediate.CheckSignatureFrom(root) != nil {
		return "", errors.New("its signature is malformed")
	}

	key, err := ssh.NewPublicKey(intermediate.PublicKey)
	if err != nil || sshsig.Verify(strings.NewReader(digest), sig, key, sshsig.HashSHA512, wire.NamespaceBackup) != nil {
		return "", errors.New("its signature does not match its content")
	}

	return ca.Pin(root), nil
}
