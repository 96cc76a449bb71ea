package planeclient

import (
	"context"
	"net/url"

	"fleet.example/fleet/core/protocol/wire"
)

// CreateToken creates an automation token.
func (c *Client) CreateToken(ctx context.Context, r wire.TokenRequest) (wire.TokenCreated, error) {
	return c.requestSigned[wire.TokenCreated](ctx, "POST", wire.PathTokens, r)
}

// Tokens lists the automation tokens that the person is allowed to see.
func (c *Client) Tokens(ctx context.Context) (wire.Tokens, error) {
	return c.request[wire.Tokens](ctx, "GET", wire.PathTokens, nil)
}

// DeleteToken deletes an automation token.
func (c *Client) DeleteToken(ctx context.Context, name string) (wire.TokenDeleted, error) {
	return c.requestSigned[wire.TokenDeleted](ctx, "DELETE", wire.PathTokens+"/"+url.PathEscape(name), nil)
}
