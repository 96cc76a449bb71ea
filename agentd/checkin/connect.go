package checkin

import (
	"context"
	"crypto/tls"
	"errors"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/agentd/planetime"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/protocol/wire"
)

var errNotAccepted = errors.New("the plane has not accepted a check-in yet")

// NewDedicatedClient returns a new plane client and the credential that the last accepted check-in presented. The client has
// connections of its own, so its requests do not delay a check-in (R17). The caller must close the client.
func (l *Loop) NewDedicatedClient() (PlaneClient, credential.Credential, error) {
	l.mu.Lock()
	cred, stopped := l.acceptedCredential, l.stoppedAsDeleted
	l.mu.Unlock()
	p, gate := l.Credentials.PlaneAndGate()
	if cred.MachineID == "" || stopped || p == nil {
		return nil, cred, errNotAccepted
	}
	c, err := l.dialWithAcceptedAuth(p, gate)
	return c, cred, err
}

// SharedClient is like NewDedicatedClient, but returns the client that sends the check-ins, so that a short request pays
// for no handshake (R45). That client opens a further connection for a check-in that would have to wait. The caller must
// not close it.
func (l *Loop) SharedClient() (PlaneClient, credential.Credential, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.acceptedCredential.MachineID == "" || l.stoppedAsDeleted || l.workerClient == nil {
		return nil, l.acceptedCredential, errNotAccepted
	}
	return l.mtlsClientOr(l.workerClient), l.acceptedCredential, nil
}

// mtlsClientOr returns the client with the machine's certificate if there is one, and otherwise bearer. With mutual TLS,
// the plane accepts the bearer token only for the request of a certificate. The caller holds l.mu.
func (l *Loop) mtlsClientOr(bearer PlaneClient) PlaneClient {
	if r := l.MutualTLS; r != nil && r.sharedClient != nil && r.Certs.KeyToPresent() != nil {
		return r.sharedClient
	}
	return bearer
}

func (l *Loop) dialWithAcceptedAuth(p *credential.PlaneConfig, gate *wire.CredentialGate) (PlaneClient, error) {
	if cert := l.acceptedKeyPair(); cert != nil {
		return l.MutualTLS.Dial(*p, gate, trustedListenerURL(cert.MTLSListenerURL, p, l.Credentials.PreviousPlane()),
			func() *tls.Certificate { return cert.TLSCert })
	}
	return l.Dial(*p, gate)
}

// VerifyReachable opens a new connection the way that the check-ins of a new agent would take. It returns nil after any
// answer, also a refusal: the server has then shown the plane's certificate, so the way is open.
func VerifyReachable(ctx context.Context, store *credential.Store, certs *certificate.Store, via proxy.Setting, known *planetime.Keeper) (err error) {
	p, gate := store.PlaneAndGate()
	if _, has := store.CredentialToPresent(); !has || p == nil {
		return errors.New("this machine has no usable credential")
	}

	var client *plane.Client
	if cert := certs.CurrentKey(); cert != nil && cert.TLSCert != nil {
		client, err = plane.NewMutual(*p, gate, via,
			trustedListenerURL(cert.MTLSListenerURL, p, store.PreviousPlane()), func() *tls.Certificate { return cert.TLSCert })
	} else {
		client, err = plane.New(*p, gate, via)
	}
	if err != nil {
		return err
	}
	defer client.Close()

	client.PlaneTime = known
	err = client.CheckConnection(ctx)
	if _, answered := errors.AsType[*plane.Refusal](err); answered {
		return nil
	}

	return err
}
