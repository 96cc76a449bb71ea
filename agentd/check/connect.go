package check

import (
	"crypto/tls"
	"errors"

	"fleet.example/fleet/agentd/credential"
)

var errNotAccepted = errors.New("the plane has not accepted a check yet")

// Connect returns a new plane client and the credential that the last accepted check presented. The client has
// connections of its own, so its requests do not delay a check (R17). The caller must close the client.
func (l *Loop) Connect() (Plane, credential.Credential, error) {
	l.mu.Lock()
	cred, stopped := l.answered, l.stopped
	l.mu.Unlock()
	p, gate := l.Store.Plane()
	if cred.Machine == "" || stopped || p == nil {
		return nil, cred, errNotAccepted
	}
	if cert := l.known(); cert != nil {
		c, err := l.MutualTLS.Dial(*p, gate, listener(cert.URL, p, l.Store.Previous()), func() *tls.Certificate { return cert.TLS })
		return c, cred, err
	}
	c, err := l.Dial(*p, gate)
	return c, cred, err
}
