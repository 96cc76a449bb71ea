package agentclient

import (
	"context"
	"net"
	"sync/atomic"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// Dialer connects to the agent of one machine and provides tokens for it.
type Dialer interface {
	// Dial opens a connection to agent.sock.
	Dial(ctx context.Context) (net.Conn, error)
	// Token returns a token for the agent's API. If `renew` is true, the agent rejected the previous token, and
	// the method must get a new one.
	Token(ctx context.Context, renew bool) (secret.Text, error)
}

// sharingDialer is a Dialer whose streams share one network connection.
type sharingDialer interface {
	ConnState(ctx context.Context) wire.SSHConnState
}

// ConnStateOf describes the connection that carries a Dialer's streams, without contacting the machine. It returns the zero
// value if the state is unknown.
func ConnStateOf(ctx context.Context, d Dialer) wire.SSHConnState {
	if sharing, is := d.(sharingDialer); is {
		return sharing.ConnState(ctx)
	}
	return wire.SSHConnState{}
}

type preopenedConnKey struct{}

// allowPreopenedConn returns the context for a request that is safe to repeat. See AcceptsPreopenedConn.
func allowPreopenedConn(ctx context.Context) context.Context {
	return context.WithValue(ctx, preopenedConnKey{}, new(atomic.Bool))
}

// AcceptsPreopenedConn tells a Dialer whether it may return a connection that it has opened in advance, which saves a round
// trip. That is so for the first attempt of DialRemote and Attach. If the connection turns out to be dead, the second
// attempt needs a new one.
func AcceptsPreopenedConn(ctx context.Context) bool {
	tried, isAllowed := ctx.Value(preopenedConnKey{}).(*atomic.Bool)
	return isAllowed && !tried.Swap(true)
}
