package planeclient

import (
	"context"
	"net/url"

	"fleet.example/fleet/core/protocol/wire"
)

// JoinTokens lists the images and admissions that have a join token.
func (c *Client) JoinTokens(ctx context.Context) (wire.JoinTokens, error) {
	return c.request[wire.JoinTokens](ctx, "GET", wire.PathJoinTokens, nil)
}

// AddImageToken makes the plane accept the join token of a disk image.
func (c *Client) AddImageToken(ctx context.Context, r wire.ImageTokenRequest) error {
	return c.do(ctx, "POST", wire.PathJoinTokens, r, nil)
}

// RevokeImageToken makes the plane refuse the join token with this digest.
func (c *Client) RevokeImageToken(ctx context.Context, digest string) error {
	return c.do(ctx, "DELETE", wire.PathJoinTokens+"/"+url.PathEscape(digest), nil, nil)
}
