package agentclient

import (
	"context"
	"net"
	"net/url"
	"sync/atomic"

	"fleet.example/fleet/core/protocol/wire"
)

// Forward connects to a port of the machine, such as "8080", or to the path of a UNIX socket. ctx limits
// only the time to connect. Canceling it later does not close the returned connection.
func (c *Client) Forward(ctx context.Context, to string) (net.Conn, error) {
	ctx = context.WithValue(ctx, spareKey{}, new(atomic.Bool))
	conn, _, err := c.connect(ctx, wire.PathForward+"?"+url.Values{"to": {to}}.Encode(), wire.UpgradeForward)
	return conn, err
}

type spareKey struct{}

// AcceptsSpare tells a Dialer whether it may return a connection that it has opened in advance, which saves a round trip. That
// is so for the first attempt of Forward. If the connection turns out to be dead, the second attempt needs a new one.
func AcceptsSpare(ctx context.Context) bool {
	tried, isForward := ctx.Value(spareKey{}).(*atomic.Bool)
	return isForward && !tried.Swap(true)
}
