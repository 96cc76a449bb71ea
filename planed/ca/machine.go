package ca

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// machineBackdate is how far a machine certificate is backdated. Without backdating, a verifier whose
// clock is slow would refuse a new certificate.
const machineBackdate = time.Hour

// maxCSR is the maximum size of a certificate request in bytes. A request for a
// P-256 key has about 350 bytes.
const maxCSR = 4 << 10

// spiffeMachinePrefix is the part of a SPIFFE ID between the trust domain and the machine
// ID.
const spiffeMachinePrefix = "/machine/"

// TrustDomain returns the plane's SPIFFE trust domain: the host name from its URL, with any characters that
// SPIFFE forbids replaced.
func TrustDomain(plane string) string {
	u, err := url.Parse(plane)
	if err != nil || u.Hostname() == "" {
		return "fleet"
	}

	clean := func(r rune) rune {
		lowerOrDigit := (r >= 'a' && r <= 'z') || (r >= '0' && r <= '9')
		if lowerOrDigit || r == '.' || r == '-' || r == '_' {
			return r
		}
		return '-'
	}

	return strings.Map(clean, strings.ToLower(u.Hostname()))
}

// MachineSPIFFEID is the SPIFFE ID of a machine.
func MachineSPIFFEID(trustDomain, machine string) *url.URL {
	return &url.URL{Scheme: "spiffe", Host: trustDomain, Path: spiffeMachinePrefix + machine}
}

// KeyDigest identifies a public key by the digest of its SubjectPublicKeyInfo.
func KeyDigest(c *x509.Certificate) [sha256.Size]byte {
	return sha256.Sum256(c.RawSubjectPublicKeyInfo)
}

// CertRequest is a verified request for a certificate. Its signature proves that the
// sender has the private key.
type CertRequest struct {
	PublicKey *ecdsa.PublicKey
	KeyDigest [sha256.Size]byte // digest of the key, as KeyDigest computes it
}

// ParseCertRequest parses a PKCS #10 request in PEM. It refuses a request that names a
// subject, because the plane decides which machine the certificate is for.
func ParseCertRequest(text string) (CertRequest, error) {
	if len(text) > maxCSR {
		return CertRequest{}, errors.New("the certificate request is too long")
	}

	block, rest := pem.Decode([]byte(text))
	if block == nil || block.Type != "CERTIFICATE REQUEST" || strings.TrimSpace(string(rest)) != "" {
		return CertRequest{}, errors.New("the certificate request is not one PEM block")
	}

	r, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return CertRequest{}, errors.New("the certificate request is malformed")
	}

	pub, ok := r.PublicKey.(*ecdsa.PublicKey)
	if !ok || pub.Curve != elliptic.P256() {
		return CertRequest{}, errors.New("the certificate request's key is not ECDSA P-256")
	}
	if len(r.Extensions) > 0 || len(r.Subject.Names) > 0 {
		return CertRequest{}, errors.New("the certificate request must not contain a subject or extensions")
	}

	if err := r.CheckSignature(); err != nil {
		return CertRequest{}, errors.New("the certificate request is not signed by its key")
	}

	return CertRequest{pub, sha256.Sum256(r.RawSubjectPublicKeyInfo)}, nil
}

// maxMachineCrossCerts is how many cross-signed copies of the intermediate a machine gets. Agents accept a chain of at most four
// certificates, and only the first copy can belong to a root that the plane will trust.
const maxMachineCrossCerts = 2

// IssueMachineCert issues a certificate for a machine. The certificate expires at the given time, or with the
// intermediate if that expires earlier. The returned PEM chain holds the machine's certificate, followed by the
// intermediate and its cross-signed copies.
func (a *Authority) IssueMachineCert(r CertRequest, machine string, now, until time.Time) (chain string, leaf *x509.Certificate, err error) {
	tmpl := a.leafTemplate(machine, now.Add(-machineBackdate), until, x509.ExtKeyUsageClientAuth)
	tmpl.URIs = []*url.URL{MachineSPIFFEID(a.TrustDomain, machine)}
	if leaf, err = issue(tmpl, a.Intermediate, r.PublicKey, a.IntermediateKey); err != nil {
		return "", nil, fmt.Errorf("cannot issue a machine certificate: %w", err)
	}
	chain = string(EncodeCert(leaf)) + string(EncodeCert(a.Intermediate))
	for _, c := range a.CrossSignedIntermediates[:min(len(a.CrossSignedIntermediates), maxMachineCrossCerts)] {
		chain += string(EncodeCert(c))
	}
	return chain, leaf, nil
}

// errNotMachineCert is the error for a certificate that chains to the plane's root but is not a machine
// certificate.
var errNotMachineCert = errors.New("the certificate does not belong to a machine")

// MachineID reads the machine ID from a certificate whose chain was verified for
// client authentication. It refuses every certificate that Authority.IssueMachineCert would not have issued.
func (a *Authority) MachineID(c *x509.Certificate, now time.Time) (machine string, err error) {
	// Allow only clientAuth. A certificate that also allows serverAuth would let a machine impersonate the
	// plane.
	if !slices.Equal(c.ExtKeyUsage, []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}) || len(c.UnknownExtKeyUsage) > 0 || c.IsCA {
		return "", errNotMachineCert
	}
	if len(c.URIs) != 1 || len(c.DNSNames)+len(c.IPAddresses)+len(c.EmailAddresses) > 0 {
		return "", errNotMachineCert
	}

	u := c.URIs[0]
	id, ok := strings.CutPrefix(u.Path, spiffeMachinePrefix)
	if !ok || !wire.IsMachineID(id) || u.String() != MachineSPIFFEID(a.TrustDomain, id).String() {
		return "", errNotMachineCert
	}

	// Check the validity period again, because the TLS handshake may have been hours ago.
	if now.After(c.NotAfter) || now.Before(c.NotBefore) {
		return "", errors.New("the certificate has expired or is not valid yet")
	}

	return id, nil
}

// TrustedRoots returns the trusted roots, starting with the one in use.
func (a *Authority) TrustedRoots() []*x509.Certificate {
	var out []*x509.Certificate
	for _, r := range append([]*x509.Certificate{a.Root}, a.ExtraRoots...) {
		if !slices.ContainsFunc(out, r.Equal) && !slices.ContainsFunc(a.RetiredRoots, r.Equal) {
			out = append(out, r)
		}
	}
	return out
}

// RootPool returns the trusted roots as a pool for crypto/tls.
func (a *Authority) RootPool() *x509.CertPool {
	p := x509.NewCertPool()
	for _, r := range a.TrustedRoots() {
		p.AddCert(r)
	}
	if len(a.CrossSignedIntermediates) > 0 {
		// Trust the intermediate itself too. A machine presents the chain that it received with its
		// certificate, and the root of that chain may have been replaced since.
		p.AddCert(a.Intermediate)
	}
	return p
}

// bundleRefresh is how often other SPIFFE trust domains should fetch the plane's trust bundle.
const bundleRefresh = time.Hour

// TrustBundle returns the trust bundle in the format of SPIFFE bundle endpoints (SPIFFE Trust Domain and Bundle,
// section 4). It is a JWK set with one key per root CA. The key's "x5c" field holds the root certificate.
func (a *Authority) TrustBundle() ([]byte, error) {
	type jwk struct {
		Use string   `json:"use"`
		Kty string   `json:"kty"`
		Crv string   `json:"crv"`
		X   string   `json:"x"`
		Y   string   `json:"y"`
		X5C []string `json:"x5c"`
	}

	doc := struct {
		Keys     []jwk `json:"keys"`
		Sequence int64 `json:"spiffe_sequence"`
		Refresh  int64 `json:"spiffe_refresh_hint"`
	}{Refresh: int64(bundleRefresh.Seconds())}

	for _, c := range a.TrustedRoots() {
		pub, ok := c.PublicKey.(*ecdsa.PublicKey)
		if !ok {
			return nil, errors.New("cannot create the trust bundle: a root CA's key is not ECDSA")
		}

		point, err := pub.Bytes() // uncompressed point: 0x04, X, Y
		if err != nil {
			return nil, fmt.Errorf("cannot create the trust bundle: %w", err)
		}

		half := (len(point) - 1) / 2
		coordinate := base64.RawURLEncoding.EncodeToString
		doc.Keys = append(doc.Keys, jwk{"x509-svid", "EC", pub.Curve.Params().Name, coordinate(point[1 : 1+half]), coordinate(point[1+half:]),
			[]string{base64.StdEncoding.EncodeToString(c.Raw)}})
		doc.Sequence = max(doc.Sequence, c.NotBefore.Unix())
	}

	// The sequence number depends only on the roots, so that all replicas agree on it. Its upper bits hold the latest
	// NotBefore, so they increase when a new root is added. Its lowest three bits hold 7 minus the number of roots,
	// so they increase when the old root is removed. If the new root is removed instead, the sequence number returns
	// to its earlier value.
	doc.Sequence = doc.Sequence*8 + max(0, 7-int64(len(doc.Keys)))
	return json.Marshal(doc)
}
