package plane

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"math/big"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/protocol/wire"
)

func numberedCertificate(t *testing.T, serial int64) *tls.Certificate {
	t.Helper()
	public, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(serial)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

// The certificate changes while a slow request occupies a connection. No later check-in may use that connection.
func TestBusyConnectionIsNotReusedAfterCertificateChanges(t *testing.T) { // R20, R27
	arrived := make(chan chan struct{}, 1)
	var connections atomic.Int64
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		release := make(chan struct{})
		arrived <- release
		select {
		case <-release:
		case <-t.Context().Done():
		}
		json.NewEncoder(w).Encode(wire.CheckAnswer{CredentialGeneration: r.TLS.PeerCertificates[0].SerialNumber.Int64()})
	}))

	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert, VerifyConnection: func(tls.ConnectionState) error {
		connections.Add(1)
		return nil
	}}

	server.StartTLS()
	t.Cleanup(server.Close)

	roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	var presented atomic.Pointer[tls.Certificate]
	c, err := NewMutual(credential.PlaneConfig{RootsPEM: string(roots)}, nil, proxy.Setting{}, server.URL, presented.Load)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)

	// start sends a check-in and returns when the check-in has reached the server. The returned function finish lets the
	// server answer.
	start := func(want int64) (finish func()) {
		var answer *wire.CheckAnswer
		done := make(chan error, 1)
		go func() {
			var err error
			answer, err = c.CheckIn(t.Context(), credential.Credential{}, mark, nil)
			done <- err
		}()

		var release chan struct{}
		select {
		case release = <-arrived:
		case err := <-done:
			t.Fatal(err)
		}

		return func() {
			close(release)
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			if answer.CredentialGeneration != want {
				t.Errorf("the check presented certificate %d, want %d", answer.CredentialGeneration, want)
			}
		}
	}

	presented.Store(numberedCertificate(t, 1))
	finishOld := start(1)
	presented.Store(numberedCertificate(t, 2))
	finishNew := start(2)
	finishOld()
	finishNew()

	const later = 10
	for range later {
		start(2)()
	}

	if connections.Load() >= 2+later {
		t.Error("no connection was reused")
	}
}
