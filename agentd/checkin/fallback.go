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

// fallbackFetcher fetches material when the machine does not know which of its credentials the plane accepts. Like the
// check-ins, it tries each key, and then the bearer token. A restored plane may know only one of them, and rejects
// every check-in until the machine has fetched its gate token.
type fallbackFetcher struct {
	keyClients   []Plane // one client for each key that the plane has not rejected yet
	bearerClient Plane   // nil if the bearer token must not be sent
	// bearerOnlyIfRejected keeps an unreachable listener from being a reason to send the bearer token.
	bearerOnlyIfRejected bool
}

// fallbackAt returns a fallback for the plane p. The caller must close it, and keeps ownership of bearer.
func (l *Loop) fallbackAt(p *credential.Plane, bearer Plane) *fallbackFetcher {
	f := &fallbackFetcher{bearerClient: bearer}
	r := l.MutualTLS
	if r == nil || p == nil {
		return f
	}

	var seen []*certificate.KeyPair
	for _, key := range []*certificate.KeyPair{r.Certs.KeyToPresent(), r.Certs.Next(), r.Certs.Current()} {
		if key == nil || key.TLS == nil || slices.ContainsFunc(seen, key.HasSameKey) {
			continue
		}
		seen = append(seen, key)
		client, err := r.Dial(*p, nil, listenerURL(key.ListenerURL, p, l.Store.PreviousPlane()), func() *tls.Certificate { return key.TLS })
		if err == nil {
			f.keyClients = append(f.keyClients, client)
		}
	}

	return f
}

var errNoFetcher = errors.New("cannot fetch the shared settings from the plane: no usable credential remains")

// Material implements credential.Fetcher.
func (f *fallbackFetcher) Material(ctx context.Context, c credential.Credential, kind string, version int64) (*wire.Material, int64, error) {
	fetch := func(client Plane) (*wire.Material, int64, error) {
		if fetcher, ok := client.(credential.Fetcher); ok {
			return fetcher.Material(ctx, c, kind, version)
		}
		return nil, 0, errNoFetcher
	}

	for len(f.keyClients) > 0 {
		m, want, err := fetch(f.keyClients[0])
		rejected := isCredentialRefusal(err) || isHandshakeRefusal(err)
		tryNext := rejected || !f.bearerOnlyIfRejected
		if err == nil || !tryNext || isRevokedError(err, c.Machine) {
			return m, want, err
		}
		f.keyClients[0].Close()
		f.keyClients = f.keyClients[1:]
	}

	return fetch(f.bearerClient)
}

func (f *fallbackFetcher) close() {
	for _, client := range f.keyClients {
		client.Close()
	}
}
