package relay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/secret"
)

// reconnectingTarget is the reach.Target of a command at a depot. While a person attends, it replaces a relay that has run out, as
// happens while a laptop sleeps. It is safe for concurrent use.
type reconnectingTarget struct {
	opener  *opener
	current atomic.Pointer[relayTarget]

	lifetime context.Context // ends at Close
	cancel   context.CancelFunc
	renewals sync.WaitGroup

	mu          sync.Mutex
	lastRenewal *renewal // the last one, unless it has succeeded
}

// renewal is one attempt to replace a relay. It outlives the request that has started it, because it can wait for the
// person, and all requests share it.
type renewal struct {
	done chan struct{}
	err  error // set under reconnectingTarget.mu, before done is closed
}

func newReconnectingTarget(m *opener, first *relayTarget) *reconnectingTarget {
	l := &reconnectingTarget{opener: m}
	l.lifetime, l.cancel = context.WithCancel(context.Background())
	l.current.Store(first)
	return l
}

// Relayed marks the target for reach.IsRelayed.
func (rt *reconnectingTarget) Relayed() {}

// AnnouncedWait is called by reach.AnnouncedRelayWait.
func (rt *reconnectingTarget) AnnouncedWait() bool { return rt.opener.hasAnnouncedWait.Load() }

// ConnState is called by agentclient.ConnStateOf.
func (rt *reconnectingTarget) ConnState(ctx context.Context) wire.SSHConnState {
	return agentclient.ConnStateOf(ctx, rt.current.Load().Target)
}

// RoundTrip implements agentclient.LaneDialer.
func (rt *reconnectingTarget) RoundTrip() time.Duration {
	if d, has := rt.current.Load().Target.(agentclient.LaneDialer); has {
		return d.RoundTrip()
	}
	return 0
}

// DialLane implements agentclient.LaneDialer.
func (rt *reconnectingTarget) DialLane(ctx context.Context, connection int) (net.Conn, error) {
	return rt.current.Load().Target.(agentclient.LaneDialer).DialLane(ctx, connection)
}

// WatchConn implements agentclient.LaneDialer.
func (rt *reconnectingTarget) WatchConn(ctx context.Context, connection int) (net.Conn, error) {
	return rt.current.Load().Target.(agentclient.LaneDialer).WatchConn(ctx, connection)
}

// SetPerson is called by reach.Agent.SetPerson.
func (rt *reconnectingTarget) SetPerson(p reach.Person) { rt.opener.attendingUser.Store(&p) }

func (rt *reconnectingTarget) ID() string   { return rt.current.Load().ID() }
func (rt *reconnectingTarget) Name() string { return rt.current.Load().Name() }

// Dial implements reach.Target.
func (rt *reconnectingTarget) Dial(ctx context.Context) (conn net.Conn, err error) {
	err = rt.doWithRenewal(ctx, func(t *relayTarget) (err error) {
		conn, err = t.Dial(ctx)
		return err
	})
	return conn, err
}

// Token implements reach.Target.
func (rt *reconnectingTarget) Token(ctx context.Context, renew bool) (token secret.Text, err error) {
	err = rt.doWithRenewal(ctx, func(t *relayTarget) (err error) {
		token, err = t.Token(ctx, renew)
		return err
	})
	return token, err
}

// AwaitSignOfLife implements reach.Target.
func (rt *reconnectingTarget) AwaitSignOfLife(ctx context.Context) error {
	return rt.doWithRenewal(ctx, func(t *relayTarget) error { return t.AwaitSignOfLife(ctx) })
}

// StartOrStopAgent implements reach.Target.
func (rt *reconnectingTarget) StartOrStopAgent(_ context.Context, verb string) (*wire.AgentStatus, error) {
	return nil, fault.New(fault.Refused, wire.CodeForbidden, "cannot %s the agent over a relayed connection", verb)
}

// Close implements reach.Target.
func (rt *reconnectingTarget) Close() error {
	rt.mu.Lock()
	rt.cancel()
	rt.mu.Unlock()
	rt.renewals.Wait()
	return rt.current.Load().Close()
}

// doWithRenewal makes a request at the current relay, and again at a new one if needed.
func (rt *reconnectingTarget) doWithRenewal(ctx context.Context, request func(*relayTarget) error) error {
	t := rt.current.Load()
	err := request(t)
	if rt.opener.attendingUser.Load() == nil || !(isRelayExpired(err) || needsLogin(err)) {
		return err
	}

	if r := rt.startOrJoinRenewal(t); r != nil {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(arrivalTimeout): // net/http does not cancel a dial
			return fault.New(fault.Unreachable, wire.CodeNotAtDepot, "waiting for a new relayed connection")
		case <-r.done:
		}
		if r.err != nil {
			return r.err
		}
	}

	return request(rt.current.Load())
}

// startOrJoinRenewal returns the attempt that replaces a relay, or nil if there is nothing to wait for.
func (rt *reconnectingTarget) startOrJoinRenewal(old *relayTarget) *renewal {
	rt.mu.Lock()
	defer rt.mu.Unlock()

	if rt.current.Load() != old || rt.lifetime.Err() != nil {
		return nil
	}
	if r := rt.lastRenewal; r != nil && (r.err == nil || isRelayEnded(r.err)) {
		return r
	}

	r := &renewal{done: make(chan struct{})}
	rt.lastRenewal = r
	rt.renewals.Go(func() {
		defer close(r.done)
		rt.opener.resetFailuresAndClient()
		next, err := rt.opener.connectRelayWithLogin(rt.lifetime, old.call, old.machine)

		rt.mu.Lock()
		defer rt.mu.Unlock()
		if err != nil {
			r.err = old.classifyRenewalError(err)
			return
		}

		rt.lastRenewal = nil
		rt.current.Store(next)
		old.Close()
	})

	return r
}

// classifyRenewalError gives an error the code wire.CodeRelayEnded exactly if another attempt is in vain. Clients stop at
// that code.
func (t *relayTarget) classifyRenewalError(err error) error {
	switch f := fault.Of(err); {
	case isRelayExpired(err):
		return fault.New(fault.Unreachable, wire.CodeNotAtDepot, "%s", f.Msg)
	case !isRelayEnded(err) && failsAgainOnRetry(f):
		return t.relayEndedError(errors.New(f.Msg)).WithHint("%s", f.Hint)
	}
	return err
}

func failsAgainOnRetry(f *fault.Error) bool {
	switch f.ExitStatus {
	case fault.Refused, fault.NeedPerson, fault.NotFound, fault.Usage:
		return true
	}
	return false
}

func isRelayExpired(err error) bool { return errors.As(err, new(relayExpiredError)) }

// resetFailuresAndClient lets the command ask for relays again, with the present login.
func (o *opener) resetFailuresAndClient() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.isClientStale = true
	clear(o.requestErrByMachine)
}

// showWaitStatus tells the person why the command waits.
func (o *opener) showWaitStatus(c *command.Call, format string, args ...any) {
	o.hasAnnouncedWait.Store(true)
	if person := o.attendingUser.Load(); person != nil {
		(*person).SetStatus(fmt.Sprintf(format, args...))
	} else {
		c.Notef("fleet: "+format, args...)
	}
}
