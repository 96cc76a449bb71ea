package ssh

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/system/hostshell"
)

// DialUnix opens a channel to a UNIX socket on the host. If the server refuses, the
// error is an *ssh.OpenChannelError; see DiagnoseChannelRefusal.
func (c *Conn) DialUnix(ctx context.Context, path string) (net.Conn, error) {
	if err := c.checkHostKeyConfirmed(); err != nil {
		return nil, err
	}
	return c.dialUnixUnconfirmed(ctx, path)
}

func (c *Conn) dialUnixUnconfirmed(ctx context.Context, path string) (net.Conn, error) {
	client, err := c.clientForChannels()
	if err != nil {
		return nil, err
	}
	conn, err := client.DialContext(ctx, "unix", path)
	if err == nil {
		c.unixChannelsOpened.Add(1)
	}
	return conn, err
}

// ProbeUnixSocket opens a channel to a UNIX socket and closes it without sending anything. ProbeUnixSocket can be called
// before the host key is confirmed.
func (c *Conn) ProbeUnixSocket(ctx context.Context, path string) error {
	conn, err := c.dialUnixUnconfirmed(ctx, path)
	if err != nil {
		return err
	}
	return conn.Close()
}

// ChannelRefusal is the reason why a server refused a channel to a UNIX socket.
type ChannelRefusal string

const (
	RefusedSocketMissing ChannelRefusal = "missing"   // nothing listens at the path, or the account has no access to it
	RefusedPathTooLong   ChannelRefusal = "too long"  // the path is too long for a socket address
	RefusedForbidden     ChannelRefusal = "forbidden" // the server does not allow such channels
	RefusedExhausted     ChannelRefusal = "exhausted" // the server cannot open another channel on this connection
)

// maxSocketPathByOS maps the output of uname -s to the maximum length of a socket path (unix(7)).
var maxSocketPathByOS = map[string]int{"Linux": 107, "Darwin": 103}

// DiagnoseChannelRefusal finds out why the server refused a channel. OpenSSH answers "connect
// failed" in all cases, and RFC 4254 section 5.1 has no code for most of them.
// DiagnoseChannelRefusal therefore examines the path on the host, and tests whether the server can still start
// programs:
//
//   - If nothing listens at the path, or the path is too long, that is the reason.
//   - If such a channel has worked on this connection before, the server has run out of resources. The same
//     applies if the server reports a shortage or cannot start another program.
//   - Otherwise, the server forbids such channels.
func (c *Conn) DiagnoseChannelRefusal(ctx context.Context, path string, err error) (ChannelRefusal, error) {
	refused, ok := errors.AsType[*ssh.OpenChannelError](err)
	if !ok {
		return "", err
	}

	// On Linux, the script also detects a stale socket file: its path is missing from /proc/net/unix, which lists
	// every bound socket.
	r, err := c.runUnconfirmed(ctx, hostshell.Script{Args: []string{path}, Body: `
uname -s
if [ ! -S "$1" ]; then echo missing
elif [ -r /proc/net/unix ] && ! grep -qF -- " $1" /proc/net/unix; then echo missing
fi`})
	if err != nil {
		return "", fmt.Errorf("cannot determine why the server refused a channel: %w", err)
	}

	system, missing, _ := strings.Cut(strings.TrimSpace(string(r.Stdout)), "\n")
	limit := maxSocketPathByOS[system]
	switch {
	case limit > 0 && len(path) > limit:
		return RefusedPathTooLong, nil
	case missing != "":
		return RefusedSocketMissing, nil
	case refused.Reason == ssh.Prohibited || refused.Reason == ssh.UnknownChannelType:
		return RefusedForbidden, nil
	case refused.Reason == ssh.ResourceShortage || c.unixChannelsOpened.Load() > 0:
		return RefusedExhausted, nil
	}

	// Try to start another shell. If the server opens the SSH session but the shell does not start, the server is
	// short of resources. If the server refuses the session itself, that does not show a shortage, because it may
	// allow only one session, which may already be open.
	sh, err := c.openShell(ctx)
	if err == nil {
		c.keepIdleOrClose(sh)
		return RefusedForbidden, nil
	}
	if _, ok := errors.AsType[*ssh.OpenChannelError](err); ok {
		return RefusedForbidden, nil
	}

	return RefusedExhausted, nil
}
