package operator

import (
	"context"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// LimitedKeyHint explains why a limited key gets no connection to a machine.
const LimitedKeyHint = "your key is limited, so it works only with fleet run; to see what it allows: fleet team status"

// HasLimitedKey reports whether the key of the last login is a limited key of the team.
func (p *Plane) HasLimitedKey() bool {
	if p.Team() == nil {
		return false
	}
	_, key := p.Team().Holder(p.Key())
	return key != nil && key.Limited
}

// KeepLogin stores the session that the key with this fingerprint has opened.
func (p *Plane) KeepLogin(ctx context.Context, url, rootsPEM, key string, a wire.LoginAnswer) error {
	err := p.update(ctx, "plane.json", &p.rec, func() error {
		if err := p.retireSession(); err != nil {
			return err
		}
		p.rec.URL = url
		p.rec.RootsPEM = rootsPEM
		p.rec.Person = a.Person
		p.rec.Key = key
		p.rec.Expires = a.ExpiresAt.String()
		return durable.WriteFile(p.file("session"), []byte(a.Token+"\n"), 0o600)
	})
	if err == nil && slices.Contains(a.Features, wire.FeatureProofs) {
		return p.ExpectProofs()
	}
	return err
}
