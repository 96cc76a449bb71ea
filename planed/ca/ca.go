// Package ca is the certificate authority of the plane. The root CA's key is kept offline and signs the
// intermediate CA. The intermediate issues a server certificate at every start, and the plane renews that
// certificate in memory long before it expires.
//
// Keys are ECDSA P-256, which every TLS 1.3 client supports. Certificates are
// backdated by days, because a machine whose clock is a day off must still reach
// the plane to learn that its clock is wrong.
//
// The intermediate also issues the certificates of machines that use mutual TLS
// (R27). These certificates are valid for hours, allow only clientAuth, and contain the machine ID in
// one SPIFFE URI. The plane accepts the ID only after it has verified the chain up to its own root. The
// caller must still check that the key belongs to the machine.
//
// # Renewing an authority
//
// The intermediate can be replaced at any time. Everyone who trusts the root also
// trusts the new intermediate. Each machine certificate comes with the intermediate
// that issued it, so the old certificates work until they expire, hours later.
//
// While a root is being replaced, both roots are trusted, and the trust bundle contains both.
// Authority.Root is the root that issued Authority.Intermediate, and Authority.ExtraRoots holds the other one. The
// intermediate keeps its key and is cross-signed by the other root; that second certificate is in
// Authority.CrossSignedIntermediates. A client that trusts either root can therefore verify every certificate that the
// intermediate issues.
//
// # SPIFFE
//
// Other services can identify machines by their certificates' names, spiffe://TRUSTDOMAIN/machine/ID. The trust
// domain is the host name given to planed init, and never changes. The certificates omit serverAuth, so strict
// X.509-SVID validators reject them.
//
// GET /v1/spiffe/bundle serves the root certificates. Aborting a root rotation lowers spiffe_sequence, so those
// services must reload the bundle afterward.
//
// The package must not depend on HTTP, the store or machine logic.
package ca

import (
	"crypto"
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
	"math/big"
	"net"
	"net/url"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/cahint"
	"fleet.example/fleet/core/text/textfile"
)

const (
	backdate             = 72 * time.Hour
	rootLifetime         = 20 * 365 * 24 * time.Hour
	intermediateLifetime = 5 * 365 * 24 * time.Hour
	leafLifetime         = 14 * 24 * time.Hour
	leafRenewalMargin    = leafLifetime / 2
)

// NewKey generates a private key.
func NewKey() (*ecdsa.PrivateKey, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }

// EncodeKey encodes a key as PKCS #8 in PEM.
func EncodeKey(k *ecdsa.PrivateKey) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(k)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

// DecodeKey decodes what EncodeKey returns.
func DecodeKey(b []byte) (*ecdsa.PrivateKey, error) {
	block, _ := pem.Decode(textfile.Decode(b))
	if block == nil || block.Type != "PRIVATE KEY" {
		return nil, errors.New("not a PEM private key")
	}

	k, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, errors.New("malformed private key")
	}

	ec, ok := k.(*ecdsa.PrivateKey)
	if !ok || ec.Curve != elliptic.P256() {
		return nil, errors.New("the private key is not ECDSA P-256")
	}

	return ec, nil
}

// EncodeCert encodes a certificate as PEM.
func EncodeCert(c *x509.Certificate) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})
}

// DecodeCert decodes one PEM certificate.
func DecodeCert(b []byte) (*x509.Certificate, error) {
	block, _ := pem.Decode(textfile.Decode(b))
	if block == nil || block.Type != "CERTIFICATE" {
		return nil, errors.New("not a PEM certificate")
	}
	return x509.ParseCertificate(block.Bytes)
}

// Pin is sha256:HEX of the certificate's SubjectPublicKeyInfo in DER.
func Pin(c *x509.Certificate) string {
	sum := sha256.Sum256(c.RawSubjectPublicKeyInfo)
	return "sha256:" + hex.EncodeToString(sum[:])
}

func newSerial() *big.Int {
	var b [16]byte
	rand.Read(b[:])
	b[0] &= 0x7f // make the number positive
	return new(big.Int).SetBytes(b[:])
}

// NewRoot creates a self-signed root.
func NewRoot(key crypto.Signer, now time.Time) (*x509.Certificate, error) {
	return issue(&x509.Certificate{
		SerialNumber: newSerial(),
		// The random number distinguishes two roots in programs that show only the subject.
		Subject:               pkix.Name{CommonName: cahint.PlaneRootNamePrefix + hex.EncodeToString(newSerial().Bytes()[:4])},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(rootLifetime),
		BasicConstraintsValid: true, IsCA: true, MaxPathLen: 1,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}, nil, key.Public(), key)
}

// NewIntermediate creates an intermediate CA certificate, signed by the given root.
func NewIntermediate(root *x509.Certificate, rootKey, key crypto.Signer, now time.Time) (*x509.Certificate, error) {
	return issue(&x509.Certificate{
		SerialNumber:          newSerial(),
		Subject:               pkix.Name{CommonName: "fleet intermediate " + hex.EncodeToString(newSerial().Bytes()[:4])},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(intermediateLifetime),
		BasicConstraintsValid: true, IsCA: true, MaxPathLen: 0, MaxPathLenZero: true,
		KeyUsage:    x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, root, key.Public(), rootKey)
}

// CrossSign cross-signs an intermediate: the new certificate has the same key and subject, but is issued by
// the given root.
func CrossSign(inter, root *x509.Certificate, rootKey crypto.Signer, now time.Time) (*x509.Certificate, error) {
	return issue(&x509.Certificate{
		SerialNumber:          newSerial(),
		RawSubject:            inter.RawSubject,
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(intermediateLifetime),
		BasicConstraintsValid: true, IsCA: true, MaxPathLen: 0, MaxPathLenZero: true,
		KeyUsage:     inter.KeyUsage,
		ExtKeyUsage:  inter.ExtKeyUsage,
		SubjectKeyId: inter.SubjectKeyId,
	}, root, inter.PublicKey, rootKey)
}

func issue(tmpl, parent *x509.Certificate, pub crypto.PublicKey, signer crypto.Signer) (*x509.Certificate, error) {
	if parent == nil {
		parent = tmpl
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, parent, pub, signer)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// Authority uses the intermediate CA to issue machine certificates and to renew the plane's TLS certificate.
type Authority struct {
	Root            *x509.Certificate
	Intermediate    *x509.Certificate
	IntermediateKey crypto.Signer // the intermediate CA's private key
	PlaneURL        string
	ExtraURLs       []string // additional URLs that the server certificate must cover
	Now             func() time.Time
	// ExtraRoots lists additional root CAs that are trusted to verify machine certificates. A root listed in RetiredRoots
	// is never trusted, even if it also appears in Root or ExtraRoots.
	ExtraRoots, RetiredRoots []*x509.Certificate
	// CrossSignedIntermediates holds the certificates with which other roots have cross-signed the intermediate. A client
	// that trusts one of those roots can verify everything that the intermediate issues.
	CrossSignedIntermediates []*x509.Certificate
	// TrustDomain is the trust domain in the SPIFFE IDs of machines. It stays the
	// same when the URL changes.
	TrustDomain string

	mu               sync.Mutex
	cachedServerCert *tls.Certificate
}

// ServerCertificate returns the chain that the server presents. It includes the root,
// because fleet looks for the pinned root in the chain at the first login.
func (a *Authority) ServerCertificate() (*tls.Certificate, error) {
	a.mu.Lock()
	defer a.mu.Unlock()

	now := a.Now()
	if a.cachedServerCert != nil && a.cachedServerCert.Leaf.NotAfter.Sub(now) > leafLifetime-leafRenewalMargin && now.After(a.cachedServerCert.Leaf.NotBefore) {
		return a.cachedServerCert, nil
	}

	leaf, err := a.issueServerCert(now)
	if err != nil {
		return nil, fmt.Errorf("cannot issue the server certificate: %w", err)
	}

	a.cachedServerCert = leaf
	return leaf, nil
}

// VerifiableByHintedRoot reports whether a client that sends this hint (cahint.ALPNForKeyID) can verify ServerCertificate.
func (a *Authority) VerifiableByHintedRoot(hint string) bool {
	issuedByIt := func(c *x509.Certificate) bool { return cahint.ALPNForKeyID(c.AuthorityKeyId) == hint }
	return hint == cahint.Any || issuedByIt(a.Intermediate) || slices.ContainsFunc(a.CrossSignedIntermediates, issuedByIt)
}

// leafTemplate returns a certificate template that expires no later than the intermediate.
func (a *Authority) leafTemplate(name string, from, until time.Time, use x509.ExtKeyUsage) *x509.Certificate {
	if from.Before(a.Intermediate.NotBefore) {
		from = a.Intermediate.NotBefore
	}
	if until.After(a.Intermediate.NotAfter) {
		until = a.Intermediate.NotAfter
	}

	return &x509.Certificate{
		SerialNumber:          newSerial(),
		Subject:               pkix.Name{CommonName: name},
		NotBefore:             from,
		NotAfter:              until,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{use},
	}
}

func (a *Authority) issueServerCert(now time.Time) (*tls.Certificate, error) {
	key, err := NewKey()
	if err != nil {
		return nil, err
	}

	tmpl := a.leafTemplate("fleet plane", now.Add(-backdate), now.Add(leafLifetime), x509.ExtKeyUsageServerAuth)
	for _, at := range append([]string{a.PlaneURL}, a.ExtraURLs...) {
		u, err := url.Parse(at)
		if err != nil {
			return nil, err
		}
		name := u.Hostname()
		if ip := net.ParseIP(name); ip == nil && !slices.Contains(tmpl.DNSNames, name) {
			tmpl.DNSNames = append(tmpl.DNSNames, name)
		} else if ip != nil && !slices.ContainsFunc(tmpl.IPAddresses, ip.Equal) {
			tmpl.IPAddresses = append(tmpl.IPAddresses, ip)
		}
	}

	cert, err := issue(tmpl, a.Intermediate, key.Public(), a.IntermediateKey)
	if err != nil {
		return nil, err
	}

	c := &tls.Certificate{Certificate: [][]byte{cert.Raw, a.Intermediate.Raw}, PrivateKey: key, Leaf: cert}
	for _, more := range append(append(slices.Clone(a.CrossSignedIntermediates), a.Root), a.ExtraRoots...) {
		c.Certificate = append(c.Certificate, more.Raw)
	}

	return c, nil
}
