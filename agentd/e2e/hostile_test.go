//go:build integration

package e2e

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"math/big"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// A plane that was taken over asks the machine to use mutual TLS at another host, with a
// certificate that is valid for a century. The machine still sends its check-ins to the plane's own
// host, and reports the URL that it uses.
func TestHostilePlaneCannotRedirectCheckIns(t *testing.T) { // R27
	t.Parallel()
	m, p, doc := installed(t)
	var checkIns atomic.Int64

	mutual := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != wire.PathCheckIn {
			return // this request only tests the connection
		}

		checkIns.Add(1)
		json.NewEncoder(w).Encode(wire.CheckAnswer{
			MachineID:            doc.MachineID,
			CredentialGeneration: 2,
			IntervalS:            1,
			MinGapS:              0.1,
			TestIntervalFloorS:   0.1,
			EchoMark:             "m",
			PlaneTime:            time.Now(),
		})
	}))

	mutual.TLS = p.TLS()
	mutual.TLS.ClientAuth = tls.RequireAnyClientCert
	mutual.Config.ErrorLog = log.New(io.Discard, "", 0)

	mutual.StartTLS()
	defer mutual.Close()

	at, err := url.Parse(mutual.URL)
	if err != nil {
		t.Fatal(err)
	}

	issuer, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	now := time.Now()
	p.Lock()
	p.Requests = wire.Requests{RotateRequestedAt: &now, RotateToKind: wire.KindMTLS}

	p.Answer = func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != wire.PathCertificate {
			return false
		}

		var req wire.CertificateRequest
		json.NewDecoder(r.Body).Decode(&req)
		block, _ := pem.Decode([]byte(req.CSR))
		if block == nil {
			return false
		}

		csr, err := x509.ParseCertificateRequest(block.Bytes)
		if err != nil {
			return false
		}

		tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: now.Add(-time.Hour), NotAfter: now.AddDate(100, 0, 0)}
		der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, csr.PublicKey, issuer)
		if err != nil {
			return false
		}

		json.NewEncoder(w).Encode(wire.CertificateAnswer{MachineID: doc.MachineID, TokenGeneration: 2, MTLSURL: "https://localhost:" + at.Port(),
			ChainPEM: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), IssuedAt: time.Now(), ExpiresAt: tmpl.NotAfter})
		return true
	}
	p.Unlock()

	m.start()
	m.waitFor("two check-ins at the other port", func() bool { return checkIns.Load() > 1 }) // before the status is read
	s := m.waitForStatus("checks over mutual TLS", func(s wire.AgentStatus) bool {
		return s.CredentialKind == wire.KindMTLS && s.LastCheckIn != nil && s.LastCheckIn.OK
	})
	if s.LastCheckIn.URL != mutual.URL || s.CertExpiresAt == nil || s.CertExpiresAt.After(now.Add(49*time.Hour)) {
		t.Errorf("checks go to %s until %v, want %s for two days at most", s.LastCheckIn.URL, s.CertExpiresAt, mutual.URL)
	}

	if out := m.must("", "status"); !strings.Contains(out, " at "+mutual.URL+": ok") {
		t.Errorf("agentd status does not say where checks go:\n%s", out)
	}
}
