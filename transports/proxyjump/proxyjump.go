// Package proxyjump is the transport that connects to a target through SSH servers
// (ProxyJump in ssh_config). It logs in to the jump hosts and opens a stream to the
// target. It passes this stream to the host process without reading from it.
//
// The plugin gets the user, address and algorithms of each hop. It logs in to a hop only after the host process
// has accepted the hop's host key. The host process also signs the login, through an ssh-agent that signs
// nothing else. All data to and from the target passes through the plugin. When the host process ends, the
// plugin and all its connections end too.
//
// The package knows nothing about keys or configuration files.
package proxyjump

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/sshlogin"
	"fleet.example/fleet/transports/direct"
	"fleet.example/fleet/transports/proxycommand"
)

// Describe returns the description of the plugin.
func Describe(version string) sdk.Description {
	return sdk.Description{Name: "proxyjump", Version: version, Ways: []string{sdk.WayJumps}, Summary: "connects to an SSH server through other SSH servers"}
}

// maxJumps is the maximum number of jump hosts.
const maxJumps = 16

// Transport is the proxyjump transport. The zero value is ready to use.
type Transport struct {
	command proxycommand.Transport

	mu     sync.Mutex
	closed bool
	open   map[*route]bool
}

// Dial logs in to the jump hosts one after the other. It reaches each jump host through the
// ones before it.
func (t *Transport) Dial(ctx context.Context, th sdk.TransportHost, target sdk.Target) (net.Conn, error) {
	switch {
	case len(target.Jumps) == 0:
		return nil, fmt.Errorf("%w: the proxyjump transport needs a jump host", sdk.ErrUnsupported)
	case len(target.Jumps) > maxJumps:
		return nil, fmt.Errorf("%w: more than %d jump hosts", sdk.ErrInvalid, maxJumps)
	}
	r := &route{th: th, transport: t, jumps: target.Jumps}
	if !t.add(r) {
		return nil, net.ErrClosed
	}
	conn, at, err := r.dial(ctx, target)
	if err != nil {
		if hung := new(sshlogin.HungUp); errors.As(err, &hung) || errors.Is(err, io.EOF) {
			// If the connection to an earlier hop was lost, that is the real cause, so report the earlier hop instead.
			if hop, why, lost := r.lost(); lost {
				at, err = hop, errors.New(why)
			}
		}
		r.close()
		if ctx.Err() == nil {
			th.Lost(ctx, at.ID, oneLine(err.Error()))
		}
		return nil, fmt.Errorf("jump host %s: %w", name(at), err)
	}
	return &stream{Conn: conn, route: r}, nil
}

// dial returns the stream to the target. If it fails, the second result is the hop that
// failed.
func (r *route) dial(ctx context.Context, target sdk.Target) (conn net.Conn, at sdk.Hop, err error) {
	at = target.Jumps[0]
	reach := func() (net.Conn, error) { return r.transport.first(ctx, r.th, target) }
	for i, hop := range target.Jumps {
		var client *ssh.Client
		err := sshlogin.Retry(ctx, func() error {
			conn, err := reach()
			if err != nil {
				return err
			}
			at = hop
			if client, err = r.login(ctx, hop, conn); err != nil {
				conn.Close()
			}
			return err
		}, func(err error) bool {
			// Try again only if the server hung up and the connection did not come from a ProxyCommand. A
			// ProxyCommand cannot be retried, because its exit is reported to the host process as a lost hop.
			hung := new(sshlogin.HungUp)
			return errors.As(err, &hung) && (i > 0 || target.Proxy.Command == "")
		}, func(err error) {
			r.th.Progress(ctx, fmt.Sprintf("jump host %s: %v, trying again", name(hop), err))
			if i > 0 {
				at = target.Jumps[i-1]
			}
		})
		if err != nil {
			return nil, at, err
		}
		r.add(client)
		next := target.Hop
		if i+1 < len(target.Jumps) {
			next = target.Jumps[i+1]
		}
		reach = func() (net.Conn, error) { return through(ctx, client, next) }
	}
	conn, err = reach()
	return conn, at, err
}

// t.first connects to the first hop.
func (t *Transport) first(ctx context.Context, th sdk.TransportHost, target sdk.Target) (net.Conn, error) {
	hop := target.Jumps[0]
	if target.Proxy.Command != "" {
		return t.command.Start(ctx, th, hop.ID, target.Proxy, target.ConnectTimeout)
	}
	return direct.Transport{}.Dial(ctx, th, sdk.Target{Hop: hop, AddressFamily: target.AddressFamily,
		BindAddress: target.BindAddress, ConnectTimeout: target.ConnectTimeout})
}

const (
	// connectTime is the timeout for connecting to a hop if no ConnectTimeout is configured.
	connectTime = 20 * time.Second
	// loginTime is the timeout for a login. It is long, because some hardware keys wait until the person
	// touches them.
	loginTime = 60 * time.Second
)

func patience(hop sdk.Hop) time.Duration {
	if hop.ConnectTimeout > 0 {
		return hop.ConnectTimeout
	}
	return connectTime
}

// through() connects to the next hop by way of `client`, the SSH connection to the previous jump host.
func through(ctx context.Context, client *ssh.Client, next sdk.Hop) (net.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, patience(next), fmt.Errorf("no answer in %s", patience(next)))
	defer cancel()
	conn, err := client.DialContext(ctx, "tcp", address(next))
	if err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return nil, fmt.Errorf("cannot forward the connection to %s: %w", address(next), err)
	}
	return conn, nil
}

func address(h sdk.Hop) string { return net.JoinHostPort(h.Host, strconv.Itoa(h.Port)) }

func name(h sdk.Hop) string { return h.User + "@" + address(h) }

// Close closes all streams and the connections to their jump hosts.
func (t *Transport) Close() error {
	t.mu.Lock()
	t.closed = true
	var all []*route
	for r := range t.open {
		all = append(all, r)
	}
	t.mu.Unlock()
	for _, r := range all {
		r.close()
	}
	return t.command.Close()
}

func (t *Transport) add(r *route) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	if t.open == nil {
		t.open = map[*route]bool{}
	}
	t.open[r] = true
	return true
}
