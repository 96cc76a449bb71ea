package sshproxy

import (
	"context"
	"errors"
	"math"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/backoff"
)

const (
	// relistenTimeout is how long fleet tries to get a lost listener back before it ends the connection.
	relistenTimeout = 30 * time.Second
	relistenDelay   = 2 * time.Second
)

// tcpAddress is the payload of tcpip-forward, and half of that of forwarded-tcpip.
type tcpAddress struct {
	Host string
	Port uint32
}

// reverseForwards serves ssh -R.
type reverseForwards struct {
	*proxy
	stops map[string]context.CancelFunc // by the payload that cancels the forward
}

// reverseForward is one listener on the machine.
type reverseForward struct {
	listener    *agentclient.RemoteListener
	reply       []byte // to the request that opened it
	address     []byte // as ssh names it when it cancels the forward, and when it reads a channel's payload
	channelType string
	origin      []byte // the rest of a channel's payload
}

var errMalformedForward = errors.New("malformed request for a forward")

// serve answers a global request. It refuses those that are not about a forward.
func (f reverseForwards) serve(ctx context.Context, r *ssh.Request) {
	switch r.Type {
	case "tcpip-forward":
		f.start(ctx, r, f.listenOnPort)
	case "streamlocal-forward@openssh.com":
		f.start(ctx, r, f.listenOnSocket)
	case "cancel-tcpip-forward", "cancel-streamlocal-forward@openssh.com":
		stop, exists := f.stops[string(r.Payload)]
		if exists {
			stop()
			delete(f.stops, string(r.Payload))
		}
		r.Reply(exists, nil)
	default:
		r.Reply(false, nil)
	}
}

func (f reverseForwards) start(ctx context.Context, r *ssh.Request, listen func(context.Context, []byte) (reverseForward, error)) {
	forward, err := listen(ctx, r.Payload)
	if err != nil {
		f.agent.PrintConnectionNotice(fault.Of(err).Msg)
		r.Reply(false, nil)
		return
	}
	r.Reply(true, forward.reply)

	listening, stop := context.WithCancel(ctx)
	f.stops[string(forward.address)] = stop
	arrived := func() { f.tryStart(func() { f.serveIncoming(ctx, forward) }) }
	f.work.Go(func() { f.keepListening(listening, forward.listener, arrived) })
}

// listenOnPort listens only on the loopback interface, like sshd without GatewayPorts.
func (p *proxy) listenOnPort(ctx context.Context, payload []byte) (reverseForward, error) {
	var want tcpAddress
	if err := ssh.Unmarshal(payload, &want); err != nil || want.Port > math.MaxUint16 {
		return reverseForward{}, errMalformedForward
	}

	var l *agentclient.RemoteListener
	var err error
	if host, _ := netip.ParseAddr(want.Host); host.IsLoopback() {
		l, err = p.agent.Listen(ctx, netip.AddrPortFrom(host, uint16(want.Port)).String())
	} else {
		l, err = p.agent.ListenOnLocalhost(ctx, uint16(want.Port))
	}
	if err != nil {
		return reverseForward{}, err
	}

	got, _ := netip.ParseAddrPort(l.Address) // a machine that lies about its port harms only itself
	port := uint32(got.Port())
	return reverseForward{
		listener:    l,
		reply:       ssh.Marshal(struct{ Port uint32 }{port}),
		address:     ssh.Marshal(tcpAddress{want.Host, port}),
		channelType: "forwarded-tcpip",
		origin:      ssh.Marshal(tcpAddress{"127.0.0.1", port}),
	}, nil
}

func (p *proxy) listenOnSocket(ctx context.Context, payload []byte) (reverseForward, error) {
	var want struct{ Path string }
	if err := ssh.Unmarshal(payload, &want); err != nil {
		return reverseForward{}, errMalformedForward
	}

	l, err := p.agent.Listen(ctx, socketPath(want.Path))
	return reverseForward{
		listener:    l,
		address:     payload,
		channelType: "forwarded-streamlocal@openssh.com",
		origin:      ssh.Marshal(struct{ Reserved string }{}),
	}, err
}

// keepListening serves a listener until the context ends. Another program can take its port while the agent restarts. If the
// port stays taken, the connection ends, so that a supervisor restarts ssh. That would hang up any session, so while one
// runs, fleet keeps trying.
func (p *proxy) keepListening(ctx context.Context, l *agentclient.RemoteListener, arrived func()) {
	var lostAt time.Time
	onInterruption := func(string) { lostAt = time.Time{} } // the listener has worked until now
	for {
		err := l.Serve(ctx, onInterruption, arrived)
		if ctx.Err() != nil {
			return
		}

		if lostAt.IsZero() {
			lostAt = time.Now()
			p.agent.PrintConnectionNotice("lost a reverse forward: " + fault.Of(err).Msg)
		}

		givesUp := time.Since(lostAt) > relistenTimeout && p.runningSessions.Load() == 0
		if givesUp || agentclient.IsFinal(err) {
			p.end(err)
			return
		}
		if !backoff.Sleep(ctx, relistenDelay) {
			return
		}
	}
}

func (p *proxy) serveIncoming(ctx context.Context, forward reverseForward) {
	far, err := forward.listener.Accept(ctx)
	if err != nil {
		return
	}
	defer far.Close()

	channel, requests, err := p.conn.OpenChannel(forward.channelType, slices.Concat(forward.address, forward.origin))
	if err == nil {
		splice(ctx, channel, requests, far)
	}
}
