// Package proxyjump is the transport that connects to a target through SSH servers
// (ProxyJump in ssh_config). It logs in to the jump hosts and opens a stream to the
// target. It passes this stream to the host process without reading from it.
//
// The plugin gets the user, address and algorithms of each hop. It logs in to a hop only after the host process
// has accepted the hop's host key. The host process also signs the login, through an ssh-agent that signs
// nothing else. All data to and from the target passes through the plugin. When the host process ends, the
// plugin and all its connections end too.
//
// Connections share the login to a jump host if the host process gives their hops the same Hop.Login (see jumpHostLink).
//
// The package knows nothing about keys or configuration files.
package proxyjump

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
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
	proxyCommand proxycommand.Transport

	// Tests set these fields to replace the constants of the same names.
	idleTimeout, keepaliveTimeout time.Duration

	mu            sync.Mutex
	closed        bool
	openLinks     map[*jumpHostLink]bool
	sharedByLogin map[string]*jumpHostLink // the links that further connections can use, by Hop.Login
}

// ServesManyConnections makes Transport an sdk.SharedTransport.
func (*Transport) ServesManyConnections() {}

// Dial logs in to the jump hosts one after the other. It reaches each jump host through the
// ones before it.
func (t *Transport) Dial(ctx context.Context, th sdk.TransportHost, target sdk.Target) (net.Conn, error) {
	switch {
	case len(target.Jumps) == 0:
		return nil, fmt.Errorf("%w: the proxyjump transport requires a jump host", sdk.ErrUnsupported)
	case len(target.Jumps) > maxJumps:
		return nil, fmt.Errorf("%w: more than %d jump hosts", sdk.ErrInvalid, maxJumps)
	}

	r := &route{transportHost: th, transport: t, target: target}
	conn, at, err := r.dial(ctx)
	if err != nil {
		if _, hungUp := errors.AsType[*sshlogin.HungUp](err); hungUp || errors.Is(err, io.EOF) {
			// If the connection to an earlier hop was lost, that is the real cause, so report the earlier hop instead.
			if hop, why, lost := r.firstLostHop(); lost {
				at, err = hop, errors.New(why)
			}
		}
		if ctx.Err() == nil {
			th.Lost(ctx, at.ID, oneLine(err.Error()))
		}
		r.close() // after the report, so that the host process can keep waiting connections from repeating a refused login
		return nil, fmt.Errorf("jump host %s: %w", userAtHostPort(at), err)
	}

	return &targetStream{Conn: conn, route: r}, nil
}

// dial returns the stream to the target. If it fails, the second result is the hop that
// failed.
func (r *route) dial(ctx context.Context) (net.Conn, sdk.Hop, error) {
	jumps := r.target.Jumps
	for i := range jumps {
		at, err := r.addLink(ctx, i)
		if err != nil {
			return nil, jumps[at], err
		}
	}
	last := len(jumps) - 1
	conn, err := dialThrough(ctx, r.links[last].client, r.target.Hop)
	return conn, jumps[last], err
}

// addLink adds a link to jump host i to the route. It uses the login of another connection if it can. If it fails, the
// first result is the index of the jump host that failed.
func (r *route) addLink(ctx context.Context, i int) (int, error) {
	hop := r.target.Jumps[i]
	for {
		algorithms, err := r.transportHost.HostKeyAlgorithms(ctx, hop.ID)
		if err != nil {
			return i, err
		}

		l, isNew, err := r.transport.acquireLink(hop.Login, r.lastLink())
		if err != nil {
			return i, err
		}
		if isNew {
			return r.dialAndLogIn(ctx, i, l, algorithms)
		}

		usable, err := l.awaitLogin(ctx)
		if usable {
			r.links = append(r.links, l)
			return i, r.transportHost.VerifyHostKey(ctx, hop.ID, l.hostKey, hopAddress(hop))
		}

		l.release()
		switch {
		case ctx.Err() != nil:
			return i, context.Cause(ctx)
		case err != nil:
			return l.failedHopIndex, err
		}
	}
}

// dialAndLogIn logs in to jump host i for a new link. Its results are those of addLink.
func (r *route) dialAndLogIn(ctx context.Context, i int, l *jumpHostLink, algorithms []string) (at int, err error) {
	hop := r.target.Jumps[i]
	err = sshlogin.Retry(ctx, func() error {
		at = max(i-1, 0)
		conn, err := r.dialHop(ctx, hop, l)
		if err != nil {
			return err
		}
		at = i
		l.client, err = r.login(ctx, hop, l, conn, algorithms)
		if err != nil {
			conn.Close()
		}
		return err
	}, func(err error) bool {
		// Try again only if the server hung up and the connection did not come from a ProxyCommand. A
		// ProxyCommand cannot be retried, because its exit is reported to the host process as a lost hop.
		_, hungUp := errors.AsType[*sshlogin.HungUp](err)
		usesProxyCommand := i == 0 && r.target.Proxy.Command != ""
		return hungUp && !usesProxyCommand
	}, func(err error) {
		r.transportHost.Progress(ctx, fmt.Sprintf("jump host %s: %v, trying again", userAtHostPort(hop), err))
	})
	if err == nil {
		r.links = append(r.links, l)
		return i, l.markReady()
	}

	r.failedLink = l
	refused := l.hostKeyRefused.Load() || sshlogin.Refused(err) != nil || sshlogin.TooManyKeys(err)
	if ctx.Err() == nil && !refused {
		l.loginErr, l.failedHopIndex = err, at
	}

	return at, err
}

// dialHop connects to the jump host of a new link.
func (r *route) dialHop(ctx context.Context, hop sdk.Hop, l *jumpHostLink) (net.Conn, error) {
	if l.previousLink != nil {
		return dialThrough(ctx, l.previousLink.client, hop)
	}
	first := sdk.Target{Hop: hop, Proxy: r.target.Proxy, AddressFamily: r.target.AddressFamily,
		BindAddress: r.target.BindAddress, ConnectTimeout: r.target.ConnectTimeout, HungUp: l.closed}
	if first.Proxy.Command != "" {
		return r.transport.proxyCommand.StartProxyCommand(ctx, proxyCommandHost{r.transportHost, l}, hop.ID, first)
	}
	return direct.Transport{}.Dial(ctx, r.transportHost, first)
}

const (
	// defaultConnectTimeout is the timeout for connecting to a hop if no ConnectTimeout is configured.
	defaultConnectTimeout = 20 * time.Second
	// loginTimeout is the timeout for a login. It is long, because some hardware keys wait until the person
	// touches them.
	loginTimeout = 60 * time.Second
)

func connectTimeoutFor(hop sdk.Hop) time.Duration {
	if hop.ConnectTimeout > 0 {
		return hop.ConnectTimeout
	}
	return defaultConnectTimeout
}

// dialThrough connects to the next hop by way of `client`, the SSH connection to the previous jump host.
func dialThrough(ctx context.Context, client *ssh.Client, next sdk.Hop) (net.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, connectTimeoutFor(next), fmt.Errorf("no response within %s", connectTimeoutFor(next)))
	defer cancel()
	conn, err := client.DialContext(ctx, "tcp", hopAddress(next))
	if err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return nil, fmt.Errorf("cannot forward the connection to %s: %w", hopAddress(next), err)
	}
	return conn, nil
}

func hopAddress(h sdk.Hop) string { return net.JoinHostPort(h.Host, strconv.Itoa(h.Port)) }

func userAtHostPort(h sdk.Hop) string { return h.User + "@" + hopAddress(h) }

// Close closes the connections to all jump hosts, which ends all streams.
func (t *Transport) Close() error {
	t.mu.Lock()
	t.closed = true
	all := slices.Collect(maps.Keys(t.openLinks))
	t.mu.Unlock()
	for _, l := range all {
		l.close()
	}
	return t.proxyCommand.Close()
}
