package planeclient

import (
	"context"
	"net/url"

	"fleet.example/fleet/core/protocol/wire"
)

// CreateToken creates an automation token.
func (c *Client) CreateToken(ctx context.Context, r wire.TokenRequest) (wire.TokenCreated, error) {
	return requestSigned[wire.TokenCreated](ctx, c, "POST", wire.PathTokens, r)
}

// Tokens lists the automation tokens that the person is allowed to see.
func (c *Client) Tokens(ctx context.Context) (wire.Tokens, error) {
	return request[wire.Tokens](ctx, c, "GET", wire.PathTokens, nil)
}

// DeleteToken deletes an automation token.
func (c *Client) DeleteToken(ctx context.Context, name string) (wire.TokenDeleted, error) {
	return requestSigned[wire.TokenDeleted](ctx, c, "DELETE", wire.PathTokens+"/"+url.PathEscape(name), nil)
}
