package check

import (
	"context"
	"crypto/tls"
	"errors"
	"slices"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
)

// fallback fetches material when the machine does not know which of its credentials the plane accepts. Like the
// check-ins, it tries each key, and then the bearer token. A restored plane may know only one of them, and rejects
// every check-in until the machine has fetched its gate token.
type fallback struct {
	keys   []Plane // one client for each key that the plane has not rejected yet
	bearer Plane   // nil if the bearer token must not be sent
	// onlyIfRejected keeps an unreachable listener from being a reason to send the bearer token.
	onlyIfRejected bool
}

// fallbackAt returns a fallback for the plane p. The caller must close it, and keeps ownership of bearer.
func (l *Loop) fallbackAt(p *credential.Plane, bearer Plane) *fallback {
	f := &fallback{bearer: bearer}
	r := l.MutualTLS
	if r == nil || p == nil {
		return f
	}

	var seen []*certificate.KeyPair
	for _, key := range []*certificate.KeyPair{r.Certs.Present(), r.Certs.Next(), r.Certs.Current()} {
		if key == nil || key.TLS == nil || slices.ContainsFunc(seen, key.Same) {
			continue
		}
		seen = append(seen, key)
		client, err := r.Dial(*p, nil, listener(key.URL, p, l.Store.Previous()), func() *tls.Certificate { return key.TLS })
		if err == nil {
			f.keys = append(f.keys, client)
		}
	}

	return f
}

var errNoFetcher = errors.New("cannot fetch the shared settings from the plane: no usable credential remains")

// Material implements credential.Fetcher.
func (f *fallback) Material(ctx context.Context, c credential.Credential, kind string, version int64) (*wire.Material, int64, error) {
	fetch := func(client Plane) (*wire.Material, int64, error) {
		if fetcher, ok := client.(credential.Fetcher); ok {
			return fetcher.Material(ctx, c, kind, version)
		}
		return nil, 0, errNoFetcher
	}

	for len(f.keys) > 0 {
		m, want, err := fetch(f.keys[0])
		rejected := refusesCredential(err) || handshakeRefused(err)
		tryNext := rejected || !f.onlyIfRejected
		if err == nil || !tryNext || revoked(err, c.Machine) {
			return m, want, err
		}
		f.keys[0].Close()
		f.keys = f.keys[1:]
	}

	return fetch(f.bearer)
}

func (f *fallback) close() {
	for _, client := range f.keys {
		client.Close()
	}
}
