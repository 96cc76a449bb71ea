package store

import (
	"context"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
)

// Web is the part of a store that handles browser sessions and the one-time links that open them. The API
// accepts neither as a credential. Both end with the login session that created the link, for example when the
// person is locked or removed, or when the login key is removed.
type Web interface {
	// CreateSignInLink stores a link for the caller and voids the previous link from the same login session. key is the
	// fingerprint of the key that opened that session.
	CreateSignInLink(ctx context.Context, by machine.Requester, key string, link secret.Digest, now, expires time.Time) error
	// SignInLinkOwner returns the person who owns the link, or ErrNotFound. It does not
	// use up the link.
	SignInLinkOwner(ctx context.Context, link secret.Digest, now time.Time) (string, error)
	// RedeemSignInLink uses up a link and opens a browser session.
	RedeemSignInLink(ctx context.Context, link, session secret.Digest, now, expires time.Time) (Person, error)
	// BrowserPrincipal returns the owner of a browser session, or ErrNotFound.
	BrowserPrincipal(ctx context.Context, session secret.Digest, now time.Time) (Principal, error)
}
