package operator

import (
	"context"
	"slices"
	"sync"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// LogIn makes sure that a key which logs in by itself has a session. It does nothing for other keys.
type LogIn func(c *command.Call, p *Plane) error

// ownLogin remembers that a command has called its LogIn.
type ownLogin struct {
	once sync.Once
	err  error
}

// ownSession is Session, after the login of a key that logs in by itself.
func (p *Plane) ownSession(c *command.Call) (secret.Text, error) {
	state := callStateOf(c)
	if state.LogIn == nil || p.Team() == nil {
		return p.sessionOrClock(c.Context())
	}
	state.login.once.Do(func() { state.login.err = state.LogIn(c, p) })
	if state.login.err != nil {
		return secret.Text{}, state.login.err
	}
	return p.sessionOrClock(c.Context())
}

// sessionOrClock is Session, but names a wrong clock as the cause. Another login would not help then.
func (p *Plane) sessionOrClock(ctx context.Context) (secret.Text, error) {
	token, expired := p.Session()
	if expired == nil || !p.sessionSeemsOver() {
		return token, expired
	}
	client, err := planeclient.New(planeclient.Options{URL: p.URL(), RootsPEM: p.RootsPEM(), Context: ctx})
	if err != nil {
		return token, expired
	}
	defer client.Close()
	if wrong := fault.Of(client.WrongClock(ctx)); wrong != nil {
		wrong.Exit = fault.NeedPerson
		return token, wrong
	}
	return token, expired
}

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
