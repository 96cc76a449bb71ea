// Package sshproxy is the SSH server that plain ssh meets when fleet is its ProxyCommand. It runs on the workstation, and translates
// the client's channels (RFC 4254) into the sessions and forwards of one agent.
//
// Invariants:
//
//   - It authenticates nobody, so it serves only the pipes of the ssh that started it, and never listens on a socket.
//   - The login succeeds only once the machine is reached. ssh's ConnectTimeout is over by then, and a failure leaves no ControlMaster.
//   - When ssh leaves, its commands are hung up, as by sshd.
//   - A keepalive is answered only after a sign of life from the machine.
//
// TestPlainSSHBehavesAsSSHD in contrib/test/e2e compares it with sshd, and names the differences.
package sshproxy

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/system/backoff"
)

const (
	// version must begin with OpenSSH. Only then does ssh say that its output is closed, as in ssh box yes | head.
	version = "SSH-2.0-OpenSSH_compatible fleet"
	// drainTimeout is how long the last bytes of forwarded connections may take after ssh has left.
	drainTimeout = 10 * time.Second
	// maxChannels limits the open sessions and forwarded connections.
	maxChannels = 512
)

// Config describes one run of ssh.
type Config struct {
	In      io.Reader
	Out     io.Writer
	HostKey ssh.Signer
	// Connect reaches the machine for the user name that ssh has sent. Serve closes the agent.
	Connect func(ctx context.Context, user string) (*reach.Agent, error)
	// OnLogin is called once the machine is reached. From then on, fleet asks the user nothing.
	OnLogin func()
	// Describe returns an error as fleet prints it.
	Describe func(error) string
	// HasNoStderr makes Connect's error travel in a banner. With ControlPersist, ssh discards its proxy's standard error.
	HasNoStderr bool
}

type proxy struct {
	Config
	agent *reach.Agent
	conn  ssh.Conn
	end   context.CancelCauseFunc // with io.EOF if ssh has left
	slots chan struct{}           // one for each open channel
	work  sync.WaitGroup

	runningSessions atomic.Int32
}

// Serve answers ssh until it leaves, or the context ends. The process must then exit, which ends the library's goroutines.
func Serve(ctx context.Context, c Config) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)

	p := &proxy{Config: c, end: end, slots: make(chan struct{}, maxChannels)}
	conn, channels, requests, err := ssh.NewServerConn(&pipe{in: c.In, out: c.Out, ctx: ctx, end: end}, p.serverConfig(ctx))
	if p.agent != nil {
		defer p.agent.Close()
	}
	if err != nil {
		end(err)
	} else {
		p.conn = conn
		p.OnLogin()
		p.work.Go(func() { p.serveGlobalRequests(ctx, requests) })
		p.serveChannels(ctx, channels)
		p.drain()
	}

	if cause := context.Cause(ctx); cause != io.EOF && !errors.Is(cause, context.Canceled) { // timeout(1) signals ssh and its proxy
		return cause
	}
	return nil
}

// serverConfig accepts the method "none", and any key, because SSH libraries skip that method (RFC 4252, section 5.2).
func (p *proxy) serverConfig(ctx context.Context) *ssh.ServerConfig {
	var banners ssh.ServerPreAuthConn
	config := &ssh.ServerConfig{ServerVersion: version, NoClientAuth: true}
	config.AddHostKey(p.HostKey)
	config.PreAuthConnCallback = func(conn ssh.ServerPreAuthConn) { banners = conn }
	config.NoClientAuthCallback = func(login ssh.ConnMetadata) (*ssh.Permissions, error) {
		return nil, p.logIn(ctx, login.User(), banners)
	}
	config.PublicKeyCallback = func(ssh.ConnMetadata, ssh.PublicKey) (*ssh.Permissions, error) { return nil, nil }
	config.VerifiedPublicKeyCallback = func(login ssh.ConnMetadata, _ ssh.PublicKey, _ *ssh.Permissions, _ string) (*ssh.Permissions, error) {
		return nil, p.logIn(ctx, login.User(), banners)
	}
	return config
}

// logIn reaches the machine, or ends the connection.
func (p *proxy) logIn(ctx context.Context, user string, banners ssh.ServerPreAuthConn) (err error) {
	defer keepClientWaiting(ctx, banners)()

	if p.agent, err = p.Connect(ctx, user); err == nil {
		p.agent.SetPerson(unseenUser{})
		err = p.agent.PrefetchToken(ctx)
	}
	if err != nil {
		if p.HasNoStderr {
			banners.SendAuthBanner(p.Describe(err))
		}
		p.end(err)
	}
	return err
}

// unseenUser lets fleet replace a relay that has run out, as in fleet shell. The terminal belongs to ssh, so fleet cannot ask anything.
type unseenUser struct{}

func (unseenUser) SetStatus(string)                             {}
func (unseenUser) Confirm(context.Context, string, string) bool { return false }

// keepClientWaiting sends empty banners until stop() is called. With ServerAliveInterval, ssh gives up on a silent login.
func keepClientWaiting(ctx context.Context, conn ssh.ServerPreAuthConn) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var sender sync.WaitGroup
	sender.Go(func() {
		for backoff.Sleep(ctx, time.Second) {
			conn.SendAuthBanner("")
		}
	})
	return func() {
		cancel()
		sender.Wait()
	}
}

func (p *proxy) serveChannels(ctx context.Context, channels <-chan ssh.NewChannel) {
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case request, isOpen := <-channels:
			if !isOpen {
				p.end(io.EOF)
			} else if !p.tryStart(func() { p.serveChannel(ctx, request) }) {
				request.Reject(ssh.ResourceShortage, "too many open channels")
			}
		}
	}
}

// tryStart serves a channel in the background, unless too many are open.
func (p *proxy) tryStart(serve func()) bool {
	select {
	case p.slots <- struct{}{}:
	default:
		return false
	}

	p.work.Go(func() {
		defer func() { <-p.slots }()
		serve()
	})
	return true
}

func (p *proxy) serveChannel(ctx context.Context, request ssh.NewChannel) {
	var err error
	if request.ChannelType() == "session" {
		err = p.serveSession(ctx, request)
	} else {
		err = p.serveForward(ctx, request)
	}

	if reach.IsRelayed(p.agent.Target) && agentclient.IsLoginRefused(err) { // a ControlMaster must not keep a connection that leads nowhere
		p.end(err)
	}
}

func (p *proxy) drain() {
	drained := make(chan struct{})
	go func() { // this goroutine ends with the process at the latest
		p.work.Wait()
		close(drained)
	}()

	select {
	case <-drained:
	case <-time.After(drainTimeout):
	}
}
