package certificate

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// Names of the files.
const (
	CurrentFile  = "certificate"
	NextFile     = "certificate.next"
	PreviousFile = "certificate.previous"
	LastingFile  = "certificate.lasting"
)

// KeyPair is a private key together with its certificate, if the plane has issued one. A KeyPair is immutable.
type KeyPair struct {
	MachineID string
	// RotationRequestedAt is the timestamp of the rotation request for which this key was created, or zero if there was no
	// request.
	RotationRequestedAt time.Time
	// MTLSListenerURL is the address of the mutual TLS listener. IssuingPlaneURL is the URL of the plane that issued the
	// certificate.
	MTLSListenerURL, IssuingPlaneURL string
	// IssuedAt and Expires are times on the plane's clock. Expires is at most maxLifetime after IssuedAt, even if
	// the certificate is valid for longer.
	IssuedAt, Expires time.Time
	// TLSCert is the key and certificate in the form that crypto/tls uses. It is nil until a certificate is issued.
	TLSCert *tls.Certificate

	key           *ecdsa.PrivateKey
	chainPEM      string  // PEM
	renewFraction float64 // the certificate is renewed after this fraction of its lifetime
}

// HasSameKey reports whether p and o hold the same key.
func (p *KeyPair) HasSameKey(o *KeyPair) bool { return p != nil && o != nil && p.key.Equal(o.key) }

// KeyID returns a digest that identifies the key.
func (p *KeyPair) KeyID() string {
	b, err := x509.MarshalPKIXPublicKey(&p.key.PublicKey)
	if err != nil {
		panic(err) // cannot fail for a key of a supported curve
	}
	s := sha256.Sum256(b)
	return hex.EncodeToString(s[:])
}

// keyFile is the JSON form of a KeyPair. Sum is the digest of all other fields.
type keyFile struct {
	Schema            string    `json:"schema"`
	MachineID         string    `json:"machine"`
	AnswersRotationAt time.Time `json:"answers,omitzero"`
	PrivateKeyPEM     string    `json:"key"` // PEM, PKCS #8
	Chain             string    `json:"chain,omitempty"`
	ListenerURL       string    `json:"url,omitempty"`
	IssuingPlane      string    `json:"plane,omitempty"`
	IssuedAt          time.Time `json:"issued_at,omitzero"`
	Expires           time.Time `json:"expires_at,omitzero"`
	Sum               string    `json:"sum"`
}

const fileSchema = "fleet.machine-certificate/v1"

func (f keyFile) computeSum() string {
	f.Sum = ""
	b, err := json.Marshal(f)
	if err != nil {
		panic(err) // json.Marshal cannot fail for strings, and for the times that KeyPair.withCertificate accepts
	}
	s := sha256.Sum256(b)
	return hex.EncodeToString(s[:])
}

func encode(h *KeyPair) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(h.key)
	if err != nil {
		return nil, err
	}
	f := keyFile{Schema: fileSchema, MachineID: h.MachineID, AnswersRotationAt: h.RotationRequestedAt,
		Chain: h.chainPEM, ListenerURL: h.MTLSListenerURL, IssuingPlane: h.IssuingPlaneURL,
		IssuedAt: h.IssuedAt, Expires: h.Expires, PrivateKeyPEM: string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))}
	f.Sum = f.computeSum()
	b, err := json.Marshal(f)
	return append(b, '\n'), err
}

var errDamaged = errors.New("the file is damaged")

// decode reads a file. Its errors never quote the content, which includes a private key.
func decode(b []byte) (*KeyPair, error) {
	var f keyFile
	if json.Unmarshal(b, &f) != nil {
		return nil, errDamaged
	}
	if f.Schema != fileSchema || f.computeSum() != f.Sum || !wire.IsMachineID(f.MachineID) {
		return nil, errDamaged
	}

	block, _ := pem.Decode([]byte(f.PrivateKeyPEM))
	if block == nil {
		return nil, errDamaged
	}

	k, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, errDamaged
	}

	key, ok := k.(*ecdsa.PrivateKey)
	if !ok {
		return nil, errDamaged
	}

	h := &KeyPair{MachineID: f.MachineID, RotationRequestedAt: f.AnswersRotationAt, key: key}
	if f.Chain == "" {
		return h, nil
	}

	// An older agentd may have stored a certificate that fails the current validation. In that case, keep only
	// the key, so that the machine requests a new certificate.
	if n, err := h.withCertificate(wire.CertificateAnswer{MachineID: f.MachineID, ChainPEM: f.Chain,
		MTLSURL: f.ListenerURL, IssuedAt: f.IssuedAt}, f.IssuingPlane); err == nil {
		return n, nil
	}

	return h, nil
}

// withCertificate returns a copy of p that includes the certificate from the plane's answer. It refuses a certificate for
// another key or machine, so that the key and the certificate in a file always match. The certificate must be
// valid at a.IssuedAt. The expiry time comes from the certificate, not from a.ExpiresAt.
//
// The issuer of the certificate is not checked here, because the plane's listener checks it at
// every connection (R27).
func (p *KeyPair) withCertificate(a wire.CertificateAnswer, plane string) (*KeyPair, error) {
	if len(a.ChainPEM) > maxChainText {
		return nil, errors.New("the plane returned a certificate chain that is too long")
	}

	var c tls.Certificate
	for rest := []byte(a.ChainPEM); ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
		if block.Type != "CERTIFICATE" || len(c.Certificate) == maxChain {
			return nil, errors.New("the plane's response is not a certificate chain")
		}
		c.Certificate = append(c.Certificate, block.Bytes)
	}

	if len(c.Certificate) == 0 {
		return nil, errors.New("the plane's response contains no certificate")
	}

	leaf, err := x509.ParseCertificate(c.Certificate[0])
	if err != nil {
		return nil, errors.New("the plane returned a malformed certificate")
	}
	if a.MachineID != p.MachineID || !p.key.PublicKey.Equal(leaf.PublicKey) {
		return nil, errors.New("the plane returned a certificate for another key or machine")
	}

	if _, err := wire.NormalizePlaneURL(a.MTLSURL); err != nil || len(a.MTLSURL) > maxURL {
		return nil, errors.New("the plane's response has no valid mutual TLS URL")
	}
	if a.IssuedAt.Before(leaf.NotBefore) || !a.IssuedAt.Before(leaf.NotAfter) {
		return nil, errors.New("the plane returned a certificate that has expired or is not valid yet")
	}

	c.PrivateKey, c.Leaf = p.key, leaf
	n := *p
	n.chainPEM, n.MTLSListenerURL, n.IssuingPlaneURL, n.IssuedAt, n.Expires, n.TLSCert = a.ChainPEM, a.MTLSURL, plane, a.IssuedAt.UTC(), leaf.NotAfter.UTC(), &c
	if last := n.IssuedAt.Add(maxLifetime); last.Before(n.Expires) {
		n.Expires = last
	}
	if n.IssuedAt.Year() < 0 || n.Expires.Year() > 9999 { // the file could not hold these times
		return nil, errors.New("the plane returned a certificate with an invalid date")
	}

	n.renewFraction = randomRenewFraction()
	return &n, nil
}

const (
	maxChain     = 4
	maxChainText = 32 << 10 // bytes of PEM
	maxURL       = 300      // bytes
	// maxLifetime is the longest that a machine will use one certificate. It is also the longest lifetime that a
	// plane can give a certificate (planed serve --certificate-life).
	maxLifetime = 48 * time.Hour
)

// CertificateRequest returns a PEM-encoded PKCS #10 certificate request for the key. The request has an empty subject.
func (p *KeyPair) CertificateRequest() (string, error) {
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, p.key)
	if err != nil {
		return "", err
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})), nil
}

// Sign returns the key's ASN.1 signature of a hash.
func (p *KeyPair) Sign(sum []byte) ([]byte, error) { return ecdsa.SignASN1(rand.Reader, p.key, sum) }

func newKey() (*ecdsa.PrivateKey, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }

// IsKeyFile reports whether a file with this content holds a key.
func IsKeyFile(content []byte) bool {
	_, err := decode(content)
	return err == nil
}
