package planeclient

import (
	"context"
	"net/url"

	"fleet.example/fleet/core/protocol/wire"
)

// MaterialRotation returns the current or most recent rotation of the gate token, URL or trust roots, as
// selected by `kind`.
func (c *Client) MaterialRotation(ctx context.Context, kind string) (wire.MaterialRotation, error) {
	return c.request[wire.MaterialRotation](ctx, "GET", wire.PathRotations+"/"+url.PathEscape(kind), nil)
}

// UpdateRotation starts, changes or aborts a rotation of the gate token, URL or trust roots.
func (c *Client) UpdateRotation(ctx context.Context, kind string, req wire.RotationRequest) (wire.MaterialRotation, error) {
	return c.request[wire.MaterialRotation](ctx, "POST", wire.PathRotations+"/"+url.PathEscape(kind), req)
}
