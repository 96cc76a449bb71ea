//go:build integration

package cli_test

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"io"
	"math/big"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/datadir"
)

// mtlsBox is a machine that uses mutual TLS.
type mtlsBox struct {
	*box
	mtls  string
	key   *ecdsa.PrivateKey
	chain string
	cert  tls.Certificate
}

// newMTLSPlane starts a plane with a listener for mutual TLS.
func newMTLSPlane(t *testing.T, flags ...string) (p *plane, mtls string) {
	t.Helper()
	port := freePort(t)
	p = newPlane(t, append([]string{"--mtls-listen", "127.0.0.1:" + port}, flags...)...)
	return p, "https://localhost:" + port
}

// mtlsBox admits a machine and moves it to mutual TLS.
func (p *plane) mtlsBox(c *planeclient.Client, mtls, name string) *mtlsBox {
	p.t.Helper()
	m := &mtlsBox{box: p.newBox(), mtls: mtls, key: ecKey(p.t)}
	m.admit(c, name)
	m.mustCheckIn(dialIfRunning)
	if _, err := c.RequestCredentialRotation(p.t.Context(), m.id, 0, wire.KindMTLS); err != nil {
		p.t.Fatal(err)
	}

	if status, body := m.certify(m.key, nil); status != http.StatusOK {
		p.t.Fatalf("certify: %d %s", status, body)
	}
	if status, body := m.over(m.cert, wire.PathCheckIn, dialIfRunning); status != http.StatusOK {
		p.t.Fatalf("check-in: %d %s", status, body)
	}

	return m
}

func ecKey(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func csr(t *testing.T, tmpl *x509.CertificateRequest, key crypto.Signer) string {
	t.Helper()
	der, err := x509.CreateCertificateRequest(rand.Reader, tmpl, key)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))
}

// certify requests a certificate for key with the bearer secret, and keeps the new
// certificate. If over is not nil, the connection is opened with that certificate.
func (m *mtlsBox) certify(key *ecdsa.PrivateKey, over *tls.Certificate) (int, string) {
	t := m.p.t
	t.Helper()
	body, err := json.Marshal(wire.CertificateRequest{CSR: csr(t, &x509.CertificateRequest{}, key)})
	if err != nil {
		t.Fatal(err)
	}

	var status int
	var out []byte
	if over == nil {
		status, out, err = m.post(wire.PathCertificate, m.secret, string(body))
	} else {
		status, out, err = m.do(*over, wire.PathCertificate, string(body), "Bearer "+m.id+"."+m.secret.Reveal())
	}
	if err != nil {
		t.Fatal(err)
	}

	var a wire.CertificateAnswer
	if status == http.StatusOK {
		if err := json.Unmarshal(out, &a); err != nil {
			t.Fatal(err)
		}
		m.key, m.chain = key, a.ChainPEM
		m.cert = pair(t, a.ChainPEM, key)
		if a.MTLSURL != m.mtls {
			t.Errorf("the certificate is for %s", a.MTLSURL)
		}
	}

	return status, string(out)
}

func pair(t *testing.T, chain string, key *ecdsa.PrivateKey) tls.Certificate {
	t.Helper()
	k, err := ca.EncodeKey(key)
	if err != nil {
		t.Fatal(err)
	}
	c, err := tls.X509KeyPair([]byte(chain), k)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// with returns an HTTP client that presents the certificate and keeps connections
// open.
func (m *mtlsBox) with(c tls.Certificate) *http.Client {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM([]byte(m.p.roots))
	tr := &http.Transport{TLSClientConfig: &tls.Config{
		RootCAs:              pool,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c, nil },
	}}
	m.p.t.Cleanup(tr.CloseIdleConnections)
	return &http.Client{Transport: tr, Timeout: 20 * time.Second}
}

func (m *mtlsBox) do(c tls.Certificate, path, body, auth string) (int, []byte, error) {
	return m.send(m.with(c), path, body, auth)
}

func (m *mtlsBox) send(via *http.Client, path, body, auth string) (int, []byte, error) {
	req, err := http.NewRequestWithContext(context.Background(), "POST", m.mtls+path, strings.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	if auth != "" {
		req.Header.Set("Authorization", auth)
	}

	m.seq++
	req.Header.Set(wire.HeaderCheckIn, wire.CheckInHeader{AgentRunID: m.instance, Seq: m.seq, MachineTime: time.Now()}.String())
	resp, err := via.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()

	out, err := io.ReadAll(resp.Body)
	return resp.StatusCode, out, err
}

// over sends a request over a new connection with the certificate. Status 0 means
// that the handshake was refused.
func (m *mtlsBox) over(c tls.Certificate, path, body string) (int, string) {
	status, out, err := m.do(c, path, body, "")
	if err != nil {
		return 0, err.Error()
	}
	return status, string(out)
}

// authority reads the keys of the plane, like an attacker on its host.
func (p *plane) authority() *ca.Authority {
	p.t.Helper()
	plane, err := datadir.LoadPlaneConfig(p.dir)
	if err != nil {
		p.t.Fatal(err)
	}
	a, err := datadir.LoadAuthority(p.dir, plane)
	if err != nil {
		p.t.Fatal(err)
	}
	return a
}

// forge issues a certificate with the keys of an authority.
func forge(t *testing.T, under *ca.Authority, id string, key *ecdsa.PrivateKey, change func(*x509.Certificate)) tls.Certificate {
	t.Helper()
	now := time.Now()
	tmpl := &x509.Certificate{SerialNumber: big.NewInt(7), Subject: pkix.Name{CommonName: id}, URIs: []*url.URL{ca.MachineSPIFFEID("localhost", id)},
		NotBefore: now.Add(-time.Hour), NotAfter: now.Add(time.Hour), KeyUsage: x509.KeyUsageDigitalSignature, BasicConstraintsValid: true,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	if change != nil {
		change(tmpl)
	}

	der, err := x509.CreateCertificate(rand.Reader, tmpl, under.Intermediate, key.Public(), under.IntermediateKey)
	if err != nil {
		t.Fatal(err)
	}

	return tls.Certificate{Certificate: [][]byte{der, under.Intermediate.Raw}, PrivateKey: key}
}

// anotherCA is an authority that does not belong to the plane.
func anotherCA(t *testing.T) *ca.Authority {
	t.Helper()
	rootKey, key := ecKey(t), ecKey(t)
	root, err := ca.NewRoot(rootKey, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	inter, err := ca.NewIntermediate(root, rootKey, key, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return &ca.Authority{Root: root, Intermediate: inter, IntermediateKey: key, Now: time.Now, TrustDomain: "localhost"}
}
