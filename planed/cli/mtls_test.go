//go:build integration

package cli_test

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/federation"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/ca"
)

// The plane accepts a certificate only if it chains to the plane's root, allows only clientAuth, has not expired, and
// has a key that is in the machine record.
func TestForeignCertificatesAreRefused(t *testing.T) { // R13, R27
	t.Parallel()
	p, mtls := newMTLSPlane(t)
	c := p.owner()
	m, other := p.mtlsBox(c, mtls, "box"), p.mtlsBox(c, mtls, "other")
	ours := p.authority()

	leafOf := func(c tls.Certificate) []byte { return c.Certificate[0] }
	for name, cert := range map[string]tls.Certificate{
		"of another authority": forge(t, anotherCA(t), m.id, m.key, nil),
		"signed by itself": func() tls.Certificate {
			der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{SerialNumber: big.NewInt(1), URIs: []*url.URL{ca.MachineSPIFFEID("localhost", m.id)},
				NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}},
				&x509.Certificate{SerialNumber: big.NewInt(1)}, m.key.Public(), m.key)
			if err != nil {
				t.Fatal(err)
			}
			return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: m.key}
		}(),
		"expired":       forge(t, ours, m.id, m.key, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }),
		"not yet valid": forge(t, ours, m.id, m.key, func(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Hour) }),
		"with serverAuth": forge(t, ours, m.id, m.key, func(c *x509.Certificate) {
			c.ExtKeyUsage = append(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
		}),
		"a server's": forge(t, ours, m.id, m.key, func(c *x509.Certificate) {
			c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
		}),
		"for any purpose":         forge(t, ours, m.id, m.key, func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageAny} }),
		"without a purpose":       forge(t, ours, m.id, m.key, func(c *x509.Certificate) { c.ExtKeyUsage = nil }),
		"of another trust domain": forge(t, ours, m.id, m.key, func(c *x509.Certificate) { c.URIs[0].Host = "elsewhere" }),
		"with two names": forge(t, ours, m.id, m.key, func(c *x509.Certificate) {
			c.URIs = append(c.URIs, ca.MachineSPIFFEID("localhost", other.id))
		}),
		"with a host's name too":            forge(t, ours, m.id, m.key, func(c *x509.Certificate) { c.DNSNames = []string{"localhost"} }),
		"with a longer path":                forge(t, ours, m.id, m.key, func(c *x509.Certificate) { c.URIs[0].Path += "/x" }),
		"with a query":                      forge(t, ours, m.id, m.key, func(c *x509.Certificate) { c.URIs[0].RawQuery = "a=b" }),
		"with the name only in the subject": forge(t, ours, m.id, m.key, func(c *x509.Certificate) { c.URIs = nil }),
		"an authority's":                    {Certificate: [][]byte{ours.Intermediate.Raw}, PrivateKey: ours.IntermediateKey},
		"with another's signature": {
			Certificate: [][]byte{append(slices.Clone(leafOf(m.cert)[:len(leafOf(m.cert))-4]), 1, 2, 3, 4), ours.Intermediate.Raw},
			PrivateKey:  m.key,
		},
	} {
		if status, words := m.over(cert, wire.PathCheckIn, dialIfRunning); status != 0 || !strings.Contains(words, "remote error: tls: ") {
			t.Errorf("a certificate %s gets %d %s", name, status, words)
		}
	}

	// The plane's own intermediate issued these certificates, but their keys are
	// not in the machine record. An attacker with the key of the intermediate could
	// issue them.
	for name, cert := range map[string]tls.Certificate{
		"for a key that was never certified": forge(t, ours, m.id, ecKey(t), nil),
		"for another machine's key":          forge(t, ours, m.id, other.key, nil),
		"of an unknown machine":              forge(t, ours, "m_aaaaaaaaaaaaaaaaaaaaaaaaaa", m.key, nil),
	} {
		if status, words := m.over(cert, wire.PathCheckIn, dialIfRunning); status != http.StatusUnauthorized {
			t.Errorf("a certificate %s gets %d %s", name, status, words)
		}
	}

	if _, err := m.http.Get(mtls + wire.PathHealthz); err == nil || !strings.Contains(err.Error(), "remote error: tls: certificate required") {
		t.Errorf("request without a certificate: got %v, want a TLS alert that requires one", err)
	}

	// Only the certificate identifies the machine. Headers and the body do not.
	before, err := c.Machine(t.Context(), other.id)
	if err != nil {
		t.Fatal(err)
	}

	req, _ := http.NewRequest("POST", mtls+wire.PathCheckIn, strings.NewReader(strings.Replace(dialIfRunning, `{"name"`, `{"machine":"`+other.id+`","name"`, 1)))
	req.Header.Set("Authorization", "Bearer "+other.id+"."+other.secret.Reveal())
	req.Header.Set(wire.HeaderCheckIn, "instance=z; seq=1")
	for _, h := range []string{"X-Fleet-Machine", "X-Forwarded-Client-Cert", "X-SSL-Client-S-DN", "X-Client-Cert"} {
		req.Header.Set(h, `By=spiffe://localhost;URI=`+ca.MachineSPIFFEID("localhost", other.id).String())
	}

	resp, err := m.with(m.cert).Do(req)
	if err != nil {
		t.Fatal(err)
	}

	var a wire.CheckAnswer
	if err := json.NewDecoder(resp.Body).Decode(&a); err != nil || a.MachineID != m.id {
		t.Errorf("Decode: got %+v, error %v; want MachineID = %v and no error", a, err, m.id)
	}

	resp.Body.Close()
	if after, err := c.Machine(t.Context(), other.id); err != nil || !after.LastCheck.Equal(before.LastCheck.Time) {
		t.Error("the other machine was changed", err)
	}

	// People cannot use this listener.
	if status, _ := m.over(m.cert, wire.PathLogout, ""); status != http.StatusNotFound {
		t.Errorf("request to PathLogout: got status %v, want status 404", status)
	}
	if status, words := m.over(m.cert, wire.PathCheckIn, dialIfRunning); status != http.StatusOK {
		t.Errorf("request to PathCheckIn: got status %v, words %v; want status 200", status, words)
	}
}

// If a machine uses mutual TLS, every endpoint refuses its correct bearer secret in
// the same way as an unknown secret.
func TestStolenBearerIsRefusedWithMutualTLS(t *testing.T) { // R22, R27
	t.Parallel()
	p, mtls := newMTLSPlane(t)
	c := p.owner()
	m := p.mtlsBox(c, mtls, "box")
	_, nobody, err := (&mtlsBox{box: &box{p: p, id: m.id, instance: "i", http: m.http}}).post(wire.PathCheckIn, secret.New("fm_"), dialIfRunning)
	if err != nil {
		t.Fatal(err)
	}

	thief := ecKey(t)
	for path, body := range map[string]string{
		wire.PathCheckIn:     dialIfRunning,
		wire.PathRotate:      fmt.Sprintf(`{"generation":2,"digest":"%s"}`, secret.New("fm_").Digest().Hex()),
		wire.PathCertificate: fmt.Sprintf(`{"csr":%q}`, csr(t, &x509.CertificateRequest{}, thief)),
	} {
		status, out, err := m.post(path, m.secret, body)
		if err != nil || status != http.StatusUnauthorized || !bytes.Equal(out, nobody) {
			t.Errorf("%s: post(path, m.secret, body): got status %d, stdout %s, error %v; want the same 401 as for an unknown caller", path, status, out, err)
		}
	}

	// The thief is also refused while a request to rotate is open.
	for _, kind := range []string{"", wire.KindMTLS, wire.KindBearer} {
		if _, err := c.RequestCredentialRotation(t.Context(), m.id, 0, kind); err != nil {
			t.Fatal(err)
		}
		if status, _, _ := m.post(wire.PathCheckIn, m.secret, dialIfRunning); status != http.StatusUnauthorized {
			t.Errorf("asked for %q: a check gets %d", kind, status)
		}
		if status, _ := m.certify(thief, nil); status != http.StatusUnauthorized {
			t.Errorf("asked for %q: a certificate for another key gets %d", kind, status)
		}
	}

	// Somebody who stole the certificate and its key cannot get another certificate
	// without the bearer secret, or with the bearer secret of another machine.
	if status, _, err := m.do(m.cert, wire.PathCertificate, fmt.Sprintf(`{"csr":%q}`, csr(t, &x509.CertificateRequest{}, m.key)), ""); err != nil ||
		status != http.StatusUnauthorized {
		t.Errorf("request to PathCertificate: got status %v, error %v; want status 401 and no error", status, err)
	}

	other := p.mtlsBox(c, mtls, "other")
	if status, _, err := m.do(m.cert, wire.PathCertificate, fmt.Sprintf(`{"csr":%q}`, csr(t, &x509.CertificateRequest{}, thief)),
		"Bearer "+other.id+"."+other.secret.Reveal()); err != nil || status != http.StatusUnauthorized {
		t.Errorf("request to PathCertificate: got status %v, error %v; want status 401 and no error", status, err)
	}

	// The machine itself can still get a new certificate.
	if status, body := m.certify(m.key, nil); status != http.StatusOK {
		t.Errorf("certify(m.key, nil): got status %v, body %v; want status 200", status, body)
	}
	if status, body := m.over(m.cert, wire.PathCheckIn, dialIfRunning); status != http.StatusOK {
		t.Errorf("request to PathCheckIn: got status %v, body %v; want status 200", status, body)
	}

	seen, err := c.Machine(t.Context(), m.id)
	if err != nil || seen.Credential.Kind != wire.KindMTLS || seen.Credential.BarredAt == nil || seen.Credential.ExpiresAt == nil {
		t.Errorf("Machine: got seen.Credential %+v, error %v; want an expiring mutual TLS credential with the bearer barred", seen.Credential, err)
	}
}

// When a machine returns from mutual TLS to a bearer secret, the plane still
// refuses its previous secrets and its old key.
func TestReturnToBearerNeedsNewSecret(t *testing.T) { // R20, R27
	t.Parallel()
	p, mtls := newMTLSPlane(t)
	c := p.owner()
	m := p.mtlsBox(c, mtls, "box")
	if _, err := c.RequestCredentialRotation(t.Context(), m.id, 0, wire.KindBearer); err != nil {
		t.Fatal(err)
	}

	next := secret.New("fm_")
	if status, body := m.over(m.cert, wire.PathRotate, fmt.Sprintf(`{"generation":2,"digest":"%s"}`, next.Digest().Hex())); status != http.StatusOK {
		t.Fatalf("request to PathRotate: got status %v, body %v; want status 200", status, body)
	}

	// Until the new secret is used, the plane accepts the certificate, even after a
	// restart of the plane.
	p.kill()
	p.start()
	if status, body := m.over(m.cert, wire.PathCheckIn, dialIfRunning); status != http.StatusOK {
		t.Fatalf("request to PathCheckIn: got status %v, body %v; want status 200", status, body)
	}

	if status, _, _ := m.post(wire.PathCheckIn, m.secret, dialIfRunning); status != http.StatusUnauthorized {
		t.Errorf("the old secret gets %d", status)
	}

	kept := m.with(m.cert)
	if status, _, err := m.send(kept, wire.PathCheckIn, dialIfRunning, ""); status != http.StatusOK {
		t.Fatalf("request to PathCheckIn: got status %v, error %v; want status 200", status, err)
	}

	if status, body, _ := m.post(wire.PathCheckIn, next, dialIfRunning); status != http.StatusOK {
		t.Fatalf("request to PathCheckIn: got status %d, body %s; want status 200", status, body)
	}
	if status, out, _ := m.send(kept, wire.PathCheckIn, dialIfRunning, ""); status != http.StatusConflict {
		t.Errorf("the old certificate gets %d %s on an open connection", status, out)
	}
	if status, body := m.certify(m.key, nil); status != http.StatusConflict {
		t.Errorf("the old key with the old secret gets %d %s", status, body)
	}

	m.secret = next
	if status, body := m.certify(m.key, nil); status != http.StatusConflict {
		t.Errorf("the old key gets %d %s", status, body)
	}

	if status, _ := m.certify(ecKey(t), nil); status != http.StatusUnauthorized {
		t.Errorf("without a request to move, certifying a key gets %d", status)
	}

	// Move the machine to mutual TLS again, with another key.
	if _, err := c.RequestCredentialRotation(t.Context(), m.id, 0, wire.KindMTLS); err != nil {
		t.Fatal(err)
	}
	if status, body := m.certify(ecKey(t), nil); status != http.StatusOK {
		t.Fatalf("certify: got status %v, body %v; want status 200", status, body)
	}

	m.mustCheckIn(dialIfRunning) // the bearer secret works until the certificate is used
	if status, body := m.over(m.cert, wire.PathCheckIn, dialIfRunning); status != http.StatusOK {
		t.Fatalf("request to PathCheckIn: got status %v, body %v; want status 200", status, body)
	}

	if status, _, _ := m.post(wire.PathCheckIn, next, dialIfRunning); status != http.StatusUnauthorized {
		t.Errorf("request to PathCheckIn: got status %v, want status 401", status)
	}
}

func TestNewKeyReplacesOldKeyWhenUsed(t *testing.T) { // R27
	t.Parallel()
	p, mtls := newMTLSPlane(t)
	c := p.owner()
	m := p.mtlsBox(c, mtls, "box")
	old := m.cert

	key := ecKey(t)
	if status, body := m.certify(key, &old); status != http.StatusOK {
		t.Fatalf("certify(key, &old): got status %v, body %v; want status 200", status, body)
	}

	fresh := m.cert
	if status, _ := m.over(old, wire.PathCheckIn, dialIfRunning); status != http.StatusOK {
		t.Error("before the new key is used, the old one gets", status)
	}

	if status, body := m.over(fresh, wire.PathCheckIn, dialIfRunning); status != http.StatusOK {
		t.Fatalf("request to PathCheckIn: got status %v, body %v; want status 200", status, body)
	}
	if status, body := m.over(old, wire.PathCheckIn, dialIfRunning); status != http.StatusConflict || !strings.Contains(body, wire.CodeBehind) {
		t.Errorf("request to PathCheckIn: got status %v, body %q; want status 409 and body containing wire.CodeBehind", status, body)
	}

	// A machine with a reverted or copied disk cannot get a certificate for the old
	// key.
	if status, _ := m.certify(old.PrivateKey.(*ecdsa.PrivateKey), &fresh); status != http.StatusConflict {
		t.Errorf("certify: got status %v, want status 409", status)
	}
}

func TestDeletionEndsCertificateOnOpenConnection(t *testing.T) { // R23, R27
	t.Parallel()
	p, mtls := newMTLSPlane(t)
	c := p.owner()
	m := p.mtlsBox(c, mtls, "box")
	kept := m.with(m.cert)
	if status, _, err := m.send(kept, wire.PathCheckIn, dialIfRunning, ""); status != http.StatusOK {
		t.Fatalf("request to PathCheckIn: got status %v, error %v; want status 200", status, err)
	}

	if _, err := c.Delete(t.Context(), m.id); err != nil {
		t.Fatal(err)
	}

	status, out, err := m.send(kept, wire.PathCheckIn, dialIfRunning, "")
	if err != nil || status != http.StatusGone || !strings.Contains(string(out), m.id) {
		t.Errorf("request to PathCheckIn: got status %d, stdout %s, error %v; want status 410, output containing %q and no error", status, out, err, m.id)
	}

	if status, body := m.certify(m.key, nil); status != http.StatusGone {
		t.Errorf("certify(m.key, nil): got status %v, body %v; want status 410", status, body)
	}
	if status, body := m.over(m.cert, wire.PathRotate,
		fmt.Sprintf(`{"generation":2,"digest":"%s"}`, secret.New("fm_").Digest().Hex())); status != http.StatusGone {
		t.Errorf("request to PathRotate: got status %v, body %v; want status 410", status, body)
	}
}

func TestCertificateExpiresOnOpenConnection(t *testing.T) { // R27
	t.Parallel()
	p, mtls := newMTLSPlane(t, "--test-floor", "100ms", "--certificate-life", "10s")
	c := p.owner()
	m := p.mtlsBox(c, mtls, "box")
	kept := m.with(m.cert)
	status, _, err := m.send(kept, wire.PathCheckIn, dialIfRunning, "")
	if err != nil || status != http.StatusOK && status != http.StatusUnauthorized {
		t.Fatalf("request to PathCheckIn: got status %v, error %v; want status 200 or 401", status, err)
	}

	p.until("the certificate expires", func() bool {
		status, _, _ = m.send(kept, wire.PathCheckIn, dialIfRunning, "")
		return status != http.StatusOK
	})

	// The status is 0 if the plane closed the connection and then refused the handshake of the next
	// one.
	if status != http.StatusUnauthorized && status != 0 {
		t.Errorf("expired certificate: got status %v, want 401 or a closed connection", status)
	}
	if status, body := m.certify(m.key, nil); status != http.StatusOK {
		t.Errorf("certify(m.key, nil): got status %v, body %v; want status 200", status, body)
	}
}

// openssl accepts a machine certificate for clients, but not for servers. go-spiffe
// accepts the trust bundle, and verifies the certificate with it.
func TestCertificatesWorkWithOpenSSLAndSPIFFE(t *testing.T) {
	t.Parallel()
	p, mtls := newMTLSPlane(t)
	m := p.mtlsBox(p.owner(), mtls, "box")
	dir := t.TempDir()
	leaf, inter := m.cert.Certificate[0], m.cert.Certificate[1]
	files := map[string][]byte{"root.pem": []byte(p.roots),
		"leaf.pem":  pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf}),
		"inter.pem": pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: inter})}
	for name, b := range files {
		if err := os.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	openssl := func(args ...string) (string, error) {
		out, err := exec.Command("openssl", args...).CombinedOutput()
		return string(out), err
	}

	verify := []string{"verify", "-x509_strict", "-CAfile", filepath.Join(dir, "root.pem"), "-untrusted", filepath.Join(dir, "inter.pem"), "-purpose"}
	if out, err := openssl(append(slices.Clone(verify), "sslclient", filepath.Join(dir, "leaf.pem"))...); err != nil {
		t.Errorf("openssl: %s", out)
	}

	if out, err := openssl(append(slices.Clone(verify), "sslserver", filepath.Join(dir, "leaf.pem"))...); err == nil {
		t.Errorf("openssl accepts it for a server: %s", out)
	}

	text, err := openssl("x509", "-in", filepath.Join(dir, "leaf.pem"), "-noout", "-text")
	if err != nil || !strings.Contains(text, "URI:spiffe://localhost/machine/"+m.id) || strings.Contains(text, "TLS Web Server") {
		t.Errorf("openssl: got %q, want the SPIFFE ID and no server usage", text)
	}

	domain := spiffeid.RequireTrustDomainFromString("localhost")
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM([]byte(p.roots))

	bundle, err := federation.FetchBundle(t.Context(), domain, p.url+wire.PathTrustBundle, federation.WithWebPKIRoots(pool))
	if err != nil {
		t.Fatal(err)
	}

	if n, ok := bundle.SequenceNumber(); !ok || n == 0 || len(bundle.X509Authorities()) != 1 {
		t.Errorf("bundle: got %v, %v; want a sequence number and one authority", n, ok)
	}
	if _, ok := bundle.RefreshHint(); !ok {
		t.Error("no refresh hint")
	}

	id, _, err := x509svid.ParseAndVerify([][]byte{leaf, inter}, x509bundle.FromX509Authorities(domain, bundle.X509Authorities()))
	if err != nil || id.String() != "spiffe://localhost/machine/"+m.id {
		t.Errorf("ParseAndVerify: got %v, error %v; want the machine's SPIFFE ID", id, err)
	}

	c, err := x509.ParseCertificate(leaf)
	if err != nil {
		t.Fatal(err)
	}

	if lifetime := time.Until(c.NotAfter); lifetime > 8*time.Hour || lifetime < 7*time.Hour || time.Since(c.NotBefore) < 50*time.Minute {
		t.Errorf("from %v to %v", c.NotBefore, c.NotAfter)
	}
}

func TestCertificateRequestWithSubjectIsRefused(t *testing.T) { // R13
	t.Parallel()
	p, mtls := newMTLSPlane(t)
	c := p.owner()
	m, other := p.mtlsBox(c, mtls, "box"), p.mtlsBox(c, mtls, "other")
	rsaLike := ecKey(t)

	p384, err := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	good := csr(t, &x509.CertificateRequest{}, m.key)
	block, _ := pem.Decode([]byte(good))
	block.Bytes[len(block.Bytes)-1] ^= 1

	for name, body := range map[string]string{
		"another's SPIFFE id": csr(t, &x509.CertificateRequest{URIs: []*url.URL{ca.MachineSPIFFEID("localhost", other.id)}}, m.key),
		"a host":              csr(t, &x509.CertificateRequest{DNSNames: []string{"localhost"}}, m.key),
		"a subject":           csr(t, &x509.CertificateRequest{Subject: pkix.Name{CommonName: other.id}}, rsaLike),
		"another curve":       csr(t, &x509.CertificateRequest{}, p384),
		"a broken signature":  string(pem.EncodeToMemory(block)),
		"two requests":        good + good,
		"nothing":             "",
		"too much":            good + strings.Repeat(" ", 5000),
	} {
		doc, err := json.Marshal(wire.CertificateRequest{CSR: body})
		if err != nil {
			t.Fatal(err)
		}
		if status, out, err := m.post(wire.PathCertificate, m.secret, string(doc)); err != nil || status != http.StatusBadRequest {
			t.Errorf("%s: request to PathCertificate: got status %d, stdout %s, error %v; want status 400 and no error", name, status, out, err)
		}
	}
}

// The plane uses the new intermediate without a restart, and certificates of the
// old intermediate stay valid.
func TestRenewIntermediateOfRunningPlane(t *testing.T) { // R27
	t.Parallel()
	p, mtls := newMTLSPlane(t)
	m := p.mtlsBox(p.owner(), mtls, "box")
	old := m.cert
	kept := m.with(old)
	if status, _, err := m.send(kept, wire.PathCheckIn, dialIfRunning, ""); status != http.StatusOK {
		t.Fatalf("request to PathCheckIn: got status %v, error %v; want status 200", status, err)
	}

	before := p.presented()
	out, errOut, exit := planed(t, "ca", "renew", "--data", p.dir, "--rehearse")
	if exit != 0 {
		t.Fatalf("planed ca renew: got exit %v, stdout %q, stderr %q; want exit 0", exit, out, errOut)
	}

	if now := p.authority(); sha256.Sum256(now.Intermediate.Raw) != sha256.Sum256(old.Certificate[1]) {
		t.Fatal("a rehearsal changed the intermediate")
	}
	if out, errOut, exit = planed(t, "ca", "renew", "--data", p.dir); exit != 0 {
		t.Fatalf("planed ca renew: got exit %v, stdout %q, stderr %q; want exit 0", exit, out, errOut)
	}

	p.cmd.Process.Signal(syscall.SIGHUP)
	p.until("the new chain is presented", func() bool { return !slices.Equal(p.presented(), before) })
	if status, _, err := m.send(kept, wire.PathCheckIn, dialIfRunning, ""); status != http.StatusOK {
		t.Error("the kept connection:", status, err)
	}

	if status, body := m.over(old, wire.PathCheckIn, dialIfRunning); status != http.StatusOK {
		t.Error("the old certificate:", status, body)
	}
	if status, body := m.certify(m.key, nil); status != http.StatusOK {
		t.Fatalf("certify(m.key, nil): got status %v, body %v; want status 200", status, body)
	}
	if bytes.Equal(m.cert.Certificate[1], old.Certificate[1]) {
		t.Error("the certificate comes from the old intermediate")
	}

	if status, body := m.over(m.cert, wire.PathCheckIn, dialIfRunning); status != http.StatusOK {
		t.Errorf("request to PathCheckIn: got status %v, body %v; want status 200", status, body)
	}
}

// A machine slept until its certificate expired and the gate token was replaced.
// Without a gate token, it can get a new certificate and, with that, the new gate
// token. The bearer secret alone is not enough to get the gate token.
func TestMachineReturnsWithExpiredCertificateAndOldGateToken(t *testing.T) { // R26, R27
	t.Parallel()
	p, mtls := newMTLSPlane(t)
	c := p.owner()
	m := p.mtlsBox(c, mtls, "box")
	if code := p.term(); code != 0 {
		t.Fatalf("term: got %v, want 0", code)
	}

	file := filepath.Join(t.TempDir(), "gate")
	mustPlaned(t, "gate", "new", file, "--version", "7")
	p.flags = append(p.flags, "--gate-token-file", file)
	p.start()
	if status, _, err := m.post(wire.PathCheckIn, m.secret, dialIfRunning); err != nil || status != http.StatusUnauthorized {
		t.Errorf("request to PathCheckIn: got status %v, error %v; want status 401 and no error", status, err)
	}

	if status, body := m.certify(m.key, nil); status != http.StatusOK {
		t.Fatalf("certify(m.key, nil): got status %v, body %v; want status 200", status, body)
	}
	if status, body := m.over(m.cert, wire.PathCheckIn, dialIfRunning); status != http.StatusUnauthorized {
		t.Errorf("without the gate token, a check gets %d %s", status, body)
	}

	fetch := func(via *http.Client, url, auth string) (int, wire.Material) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+wire.PathMaterial+"/"+wire.MaterialGate+"/7", nil)
		if err != nil {
			t.Fatal(err)
		}
		if auth != "" {
			req.Header.Set("Authorization", auth)
		}

		resp, err := via.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()

		var doc wire.Material
		json.NewDecoder(resp.Body).Decode(&doc)
		return resp.StatusCode, doc
	}

	if status, _ := fetch(m.http, p.url, "Bearer "+m.id+"."+m.secret.Reveal()); status != http.StatusUnauthorized {
		t.Errorf("with only the bearer secret, fetching the gate token gets %d", status)
	}

	status, doc := fetch(m.with(m.cert), mtls, "")
	if status != http.StatusOK || doc.Value != valueOf(t, file).Value {
		t.Fatalf("fetch: got status %d, want status 200 and the current gate token", status)
	}

	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, mtls+wire.PathCheckIn, strings.NewReader(dialIfRunning))
	if err != nil {
		t.Fatal(err)
	}

	req.Header.Set(wire.HeaderCheckIn, "instance=z; seq=1")
	req.Header.Set(wire.HeaderGate, doc.Value)
	resp, err := m.with(m.cert).Do(req)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("got resp %v, error %v; want status 200 and no error", resp, err)
	}
	resp.Body.Close()
}
