package planeclient

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// LoginRenewal replaces a login session that the plane ended early, as it does when a key has too many. It logs in at most
// once for all clients that share it, so that jobs cannot evict each other forever. It is safe for concurrent use.
type LoginRenewal struct {
	// LogIn returns the token of a new session.
	LogIn func() (secret.Text, error)

	once  sync.Once
	token atomic.Pointer[secret.Text] // nil until LogIn has succeeded
}

func (r *LoginRenewal) renew() {
	if token, err := r.LogIn(); err == nil {
		r.token.Store(&token)
	}
}

// SetLoginRenewal makes the client use r when the plane rejects its session. Call it before the first request.
func (c *Client) SetLoginRenewal(r *LoginRenewal) { c.loginRenewal = r }

// sendWithRelogin is sendOnce with the client's LoginRenewal. Repeating a request is safe, because the plane checks the
// session before it acts. If the new login fails, it returns the first refusal.
func (c *Client) sendWithRelogin(ctx context.Context, method, path string, in any) (*http.Response, error) {
	r := c.loginRenewal
	if r == nil || r.token.Load() == nil {
		resp, err := c.sendOnce(ctx, method, path, in)
		if r == nil || fault.CodeOf(err) != wire.CodeLoginRequired {
			return resp, err
		}

		r.once.Do(r.renew)
		if r.token.Load() == nil {
			return nil, err
		}
	}
	return c.WithToken(*r.token.Load()).sendOnce(ctx, method, path, in)
}
