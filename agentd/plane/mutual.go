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

	mu            sync.Mutex
	cert          *tls.Certificate
	certTransport *http.Transport // presents only cert; nil before the first use
}

func (m *mutualTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	pool := m.transportForCurrentCert()
	resp, err := pool.RoundTrip(r)
	if pool != m.transportForCurrentCert() {
		pool.CloseIdleConnections() // also closes this request's connection once the answer is read
	}
	return resp, err
}

func (m *mutualTransport) CloseIdleConnections() { m.transportForCurrentCert().CloseIdleConnections() }

// transportForCurrentCert returns the pool for the certificate that getCertificate() returns now.
func (m *mutualTransport) transportForCurrentCert() *http.Transport {
	m.mu.Lock()
	defer m.mu.Unlock()

	cert := m.getCertificate()
	if m.certTransport != nil {
		if cert == m.cert {
			return m.certTransport
		}
		m.certTransport.CloseIdleConnections()
	}

	m.cert, m.certTransport = cert, m.template.Clone()
	m.certTransport.TLSClientConfig.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if cert == nil {
			return nil, errors.New("this machine has no client certificate")
		}
		return cert, nil
	}

	return m.certTransport
}
