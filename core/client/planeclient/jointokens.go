package planeclient

import (
	"context"
	"net/url"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// JoinTokens lists the images and admissions that have a join token. An older plane has none.
func (c *Client) JoinTokens(ctx context.Context) (wire.JoinTokens, error) {
	all, err := request[wire.JoinTokens](ctx, c, "GET", wire.PathJoinTokens, nil)
	if err != nil && fault.Of(err).Code == wire.CodeNotFound {
		return wire.JoinTokens{}, nil
	}
	return all, err
}

// AddImageToken makes the plane accept the join token of a disk image.
func (c *Client) AddImageToken(ctx context.Context, r wire.ImageTokenRequest) error {
	return c.do(ctx, "POST", wire.PathJoinTokens, r, nil)
}

// RevokeImageToken makes the plane refuse the join token with this digest.
func (c *Client) RevokeImageToken(ctx context.Context, digest string) error {
	return c.do(ctx, "DELETE", wire.PathJoinTokens+"/"+url.PathEscape(digest), nil, nil)
}
