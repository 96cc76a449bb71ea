package plane

import (
	"crypto/tls"
	"errors"
	"net/http"
	"sync"
)

// mutualTransport gives each client certificate its own pool of connections.
//
// Invariant: a request presents the certificate that getCertificate() returned when the request began. The check-in loop
// relies on this to learn which key the plane accepts (R27). Closing the idle connections of a shared pool is
// not enough, because a busy connection returns to the pool later, with the old certificate.
type mutualTransport struct {
	template       *http.Transport // cloned for each certificate; never used directly
	getCertificate func() *tls.Certificate

	mu   sync.Mutex
	cert *tls.Certificate
	pool *http.Transport // presents only cert; nil before the first use
}

func (m *mutualTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	pool := m.currentPool()
	resp, err := pool.RoundTrip(r)
	if pool != m.currentPool() {
		pool.CloseIdleConnections() // also closes this request's connection once the answer is read
	}
	return resp, err
}

func (m *mutualTransport) CloseIdleConnections() { m.currentPool().CloseIdleConnections() }

// currentPool returns the pool for the certificate that getCertificate() returns now.
func (m *mutualTransport) currentPool() *http.Transport {
	m.mu.Lock()
	defer m.mu.Unlock()

	cert := m.getCertificate()
	if m.pool != nil {
		if cert == m.cert {
			return m.pool
		}
		m.pool.CloseIdleConnections()
	}

	m.cert, m.pool = cert, m.template.Clone()
	m.pool.TLSClientConfig.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if cert == nil {
			return nil, errors.New("this machine has no client certificate")
		}
		return cert, nil
	}

	return m.pool
}
