package server

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// identityFile holds the depot's private key and its certificate.
const identityFile = "identity.pem"

type identity struct {
	certificate       tls.Certificate
	reservationSecret secret.Text // authenticates reservations; it derives from the private key, so one file is the whole identity
}

// loadIdentity reads the depot's identity, which it creates if there is none.
func loadIdentity(dir string) (identity, error) {
	path := filepath.Join(dir, identityFile)
	text, err := durable.ReadUserSecretFile(path, 16<<10)
	if errors.Is(err, fs.ErrNotExist) {
		text, err = createIdentity(path)
	}
	if err != nil {
		return identity{}, fmt.Errorf("cannot open the depot's key: %w", err)
	}

	certificate, err := tls.X509KeyPair(text, text)
	if err != nil {
		return identity{}, fmt.Errorf("cannot read %s: %w", path, err)
	}

	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	if err != nil {
		return identity{}, fmt.Errorf("cannot read %s: %w", path, err)
	}

	sum := sha256.Sum256(append([]byte("fleet depot rooms\x00"), key...))
	return identity{certificate, secret.FromString(hex.EncodeToString(sum[:]))}, nil
}

func createIdentity(path string) ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}

	// Clients check only the pin, so the certificate needs no host name and no end.
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: depot.CertificateName},
		NotBefore:   time.Now(),
		NotAfter:    time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC), // RFC 5280, section 4.1.2.5
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}

	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}

	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}

	text := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})...)
	return text, durable.WriteNewFile(path, text, 0o600)
}
