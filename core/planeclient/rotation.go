package planeclient

import (
	"context"
	"net/url"

	"fleet.example/fleet/core/wire"
)

// MaterialRotation returns the running rotation for the given kind of material, or else the most recent
// rotation.
func (c *Client) MaterialRotation(ctx context.Context, kind string) (wire.MaterialRotation, error) {
	return ask[wire.MaterialRotation](ctx, c, "GET", wire.PathRotations+"/"+url.PathEscape(kind), nil)
}

// SteerRotation starts, changes or aborts a rotation of material.
func (c *Client) SteerRotation(ctx context.Context, kind string, req wire.RotationRequest) (wire.MaterialRotation, error) {
	return ask[wire.MaterialRotation](ctx, c, "POST", wire.PathRotations+"/"+url.PathEscape(kind), req)
}
