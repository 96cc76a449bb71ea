package planeclient

import (
	"context"
	"errors"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// Challenge returns the nonce that is needed to sign a login or a change to access rights.
func (c *Client) Challenge(ctx context.Context) (wire.ChallengeAnswer, error) {
	return c.request[wire.ChallengeAnswer](ctx, "POST", wire.PathChallenge, nil)
}

// Login starts a login session with a signed challenge.
func (c *Client) Login(ctx context.Context, r wire.LoginRequest) (a wire.LoginAnswer, err error) {
	err = c.do(ctx, "POST", wire.PathLogin, r, &a)
	f, ok := errors.AsType[*fault.Error](err)
	if ok && f.Code == wire.CodeLoginRequired {
		f.Code = wire.CodeUnauthorized
		f.Msg = "the plane " + c.url + " does not recognize this key"
		f.Hint = "ask an owner for an invitation and log in with --invite-file"
		if r.InvitationSecret != "" {
			f.Hint = "the invitation is unknown, expired or already used; ask for a new one"
		}
	}
	return a, err
}

// Logout ends the client's login session.
func (c *Client) Logout(ctx context.Context) error {
	return c.do(ctx, "POST", wire.PathLogout, nil, nil)
}

// Whoami returns the authenticated caller: a person or an automation token.
func (c *Client) Whoami(ctx context.Context) (wire.Whoami, error) {
	return c.request[wire.Whoami](ctx, "GET", wire.PathWhoami, nil)
}

// CreateSignInLink returns a single-use link that signs the person in to the plane's web pages.
func (c *Client) CreateSignInLink(ctx context.Context) (wire.WebLink, error) {
	l, err := c.request[wire.WebLink](ctx, "POST", wire.PathWebLinks, struct{}{})
	if err == nil {
		l.SignInURL = c.rebaseURL(l.SignInURL)
		l.AltPagesURL, _ = wire.NormalizePlaneURL(l.AltPagesURL) // "" unless it is a valid URL
	}
	return l, err
}
