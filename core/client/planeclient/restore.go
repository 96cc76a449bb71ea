package planeclient

import (
	"context"

	"fleet.example/fleet/core/protocol/wire"
)

// ClaimRestore lets a key log in to a restored plane as an owner. It needs no session.
func (c *Client) ClaimRestore(ctx context.Context, claim wire.RestoreClaim) (wire.RestoreState, error) {
	return c.request[wire.RestoreState](ctx, "POST", wire.PathRestore, claim)
}

// EndRestore tells a restored plane that it is up to date.
func (c *Client) EndRestore(ctx context.Context) error {
	return c.do(ctx, "DELETE", wire.PathRestore, nil, nil)
}
