package checkin

import (
	"context"
	"crypto/tls"
	"errors"
	"slices"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
)

// multiAuthFetcher fetches material when the machine does not know which of its credentials the plane accepts. Like the
// check-ins, it tries each key, and then the bearer token. A restored plane may know only one of them, and rejects
// every check-in until the machine has fetched its gate token.
type multiAuthFetcher struct {
	mtlsClients  []PlaneClient // one client for each key that the plane has not rejected yet
	bearerClient PlaneClient   // nil if the bearer token must not be sent
	// bearerOnlyIfRejected keeps an unreachable listener from being a reason to send the bearer token.
	bearerOnlyIfRejected bool
}

// newMultiAuthFetcher returns a fetcher for the plane p. The caller must close it, and keeps ownership of bearer.
func (l *Loop) newMultiAuthFetcher(p *credential.PlaneConfig, bearer PlaneClient) *multiAuthFetcher {
	f := &multiAuthFetcher{bearerClient: bearer}
	r := l.MutualTLS
	if r == nil || p == nil {
		return f
	}

	var seen []*certificate.KeyPair
	for _, key := range []*certificate.KeyPair{r.Certs.KeyToPresent(), r.Certs.StagedKey(), r.Certs.CurrentKey()} {
		if key == nil || key.TLSCert == nil || slices.ContainsFunc(seen, key.HasSameKey) {
			continue
		}
		seen = append(seen, key)
		client, err := r.Dial(*p, nil, trustedListenerURL(key.MTLSListenerURL, p, l.Credentials.PreviousPlane()),
			func() *tls.Certificate { return key.TLSCert })
		if err == nil {
			f.mtlsClients = append(f.mtlsClients, client)
		}
	}

	return f
}

var errNoFetcher = errors.New("cannot fetch the shared settings from the plane: no usable credential remains")

// FetchMaterial implements credential.MaterialFetcher.
func (f *multiAuthFetcher) FetchMaterial(ctx context.Context, c credential.Credential, kind string, version int64) (*wire.Material, int64, error) {
	fetch := func(client PlaneClient) (*wire.Material, int64, error) {
		if fetcher, ok := client.(credential.MaterialFetcher); ok {
			return fetcher.FetchMaterial(ctx, c, kind, version)
		}
		return nil, 0, errNoFetcher
	}

	for len(f.mtlsClients) > 0 {
		m, want, err := fetch(f.mtlsClients[0])
		rejected := isCredentialRefusal(err) || isHandshakeRefusal(err)
		tryNext := rejected || !f.bearerOnlyIfRejected
		if err == nil || !tryNext || isRevokedError(err, c.MachineID) {
			return m, want, err
		}
		f.mtlsClients[0].Close()
		f.mtlsClients = f.mtlsClients[1:]
	}

	return fetch(f.bearerClient)
}

func (f *multiAuthFetcher) close() {
	for _, client := range f.mtlsClients {
		client.Close()
	}
}
