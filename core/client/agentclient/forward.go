package agentclient

import (
	"context"
	"net"
	"net/url"

	"fleet.example/fleet/core/protocol/wire"
)

// DialRemote connects to a port of the machine, such as "8080", or to the path of a UNIX socket. ctx limits
// only the time to connect. Canceling it later does not close the returned connection.
func (c *Client) DialRemote(ctx context.Context, to string) (net.Conn, error) {
	conn, _, err := c.dialUpgrade(allowPreopenedConn(ctx), wire.PathForward+"?"+url.Values{"to": {to}}.Encode(), wire.UpgradeForward)
	return conn, err
}
