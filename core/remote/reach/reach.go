package reach

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/sudo"
)

// OverLinks returns a Reach that connects to machines using the links stored on this computer.
func OverLinks() Reach {
	s := &muxHandle{newResolver: (*factory.Factory).SSHResolver}
	return Reach{Find: fanout.FindLinked, CheckName: s.checkName, Open: s.openLink, OpenRelay: s.openRelay}
}

// muxHandle is a reference-counted handle to the mux, shared by all of a command's targets.
type muxHandle struct {
	newResolver  func(*factory.Factory) sshconfig.Resolver
	resolverOnce sync.Once
	resolver     sshconfig.Resolver // see muxHandle.resolverFor
	muxClient    MuxClient          // set only when the mux itself runs the command for a client
	earlyLink    atomic.Pointer[earlyLink]

	mu   sync.Mutex
	mux  *mux.Server
	refs int
}

// unattendedResolver returns a resolver that never uses the terminal.
func unattendedResolver(f *factory.Factory) sshconfig.Resolver {
	r := f.SSHResolver()
	r.Terminal = nil
	return r
}

// resolverFor returns the same resolver for all machines of a command, so that it reads the configuration once.
func (s *muxHandle) resolverFor(c *factory.Call) sshconfig.Resolver {
	s.resolverOnce.Do(func() {
		s.resolver = s.newResolver(c.Factory)
		s.resolver.TransportRules = sync.OnceValues(s.resolver.TransportRules)
	})
	return s.resolver
}

// Connector is the part of the mux that opens streams to agents.
type Connector interface {
	Do(ctx context.Context, h mux.Hello, route mux.RouteFunc) (net.Conn, *mux.Answer, error)
}

// acquire takes a reference to the mux, and connects to it on first use.
func (s *muxHandle) acquire(ctx context.Context, c *factory.Call) (Connector, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.muxClient != nil {
		return s.muxClient, nil
	}

	if s.mux == nil {
		o, err := mux.OptionsOf(c)
		if err != nil {
			return nil, err
		}

		if s.mux, err = mux.Open(ctx, o); err != nil {
			s.mux = nil
			return nil, err
		}

		// The command itself holds a reference. Otherwise a private fleet-host would end between two machines, together
		// with its logins at jump hosts and its knowledge of refused ones.
		s.refs++
		c.AtEnd(func() { s.release() })
	}

	s.refs++
	return s.mux, nil
}

// release releases a reference taken by acquire. Releasing the last one closes the connection to the mux.
func (s *muxHandle) release() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.muxClient != nil {
		return nil
	}

	s.refs--
	if s.refs > 0 {
		return nil
	}

	host := s.mux
	s.mux = nil
	return host.Close()
}

// openLink returns a Target that reaches m through the SSH destination stored for it.
func (s *muxHandle) openLink(ctx context.Context, c *factory.Call, m lookup.Machine) (_ Target, err error) {
	if m.Link == nil {
		return nil, fanout.NoDestinationError(c, m)
	}

	var t *linkedTarget
	if early := s.takeEarlyLink(m.Link); early != nil {
		t, err = early.target, early.err
	} else {
		t, err = s.newLinkedTarget(ctx, c, m)
	}
	if err != nil {
		return nil, err
	}

	if m.Link.UsesSudo() && s.muxClient == nil && !sudo.PromptsDisabled(ctx) {
		t.logInThroughSudo(ctx)
	}

	return t, nil
}

// newLinkedTarget resolves the route to a machine that has a link. It does not connect yet.
func (s *muxHandle) newLinkedTarget(ctx context.Context, c *factory.Call, m lookup.Machine) (*linkedTarget, error) {
	p, err := c.Factory.Plane()
	if err != nil {
		return nil, err
	}

	l := m.Link
	if s.muxClient != nil {
		if d, err := sshconfig.ParseDestination(l.Host); err != nil || !s.muxClient.IsConnected(d.Host) {
			return nil, errors.New("there is no connection to " + l.Host)
		}
	}

	route, err := l.ResolveChain(ctx, s.resolverFor(c))
	if err != nil {
		return nil, err
	}

	explainRoute(c.Call, route)
	key, err := mux.KeyOf(route)
	if err != nil {
		return nil, err
	}

	questions := ""
	if route.FirstHop().ProxyCommand != "" && s.muxClient == nil && !sudo.PromptsDisabled(ctx) {
		if questions, err = c.Factory.QuestionSocket(); err != nil {
			return nil, err
		}
	}

	host, err := s.acquire(ctx, c)
	if err != nil {
		return nil, err
	}

	hello := mux.Hello{
		Key:       key,
		Host:      l.Host,
		Plane:     p.URL(),
		Machine:   l.Machine,
		DataDir:   l.DataDir,
		Runtime:   l.RuntimeDir,
		Person:    p.Login().Person(),
		Sudo:      l.UsesSudo(),
		Questions: questions,
		Banners:   c.Factory.Banners(),
		Updates:   cmdflags.GlobalsOf(c.Call).UpdatePolicy,
		Artifacts: c.Getenv("FLEET_ARTIFACT_DIR"),
	}
	if sshconfig.IsOptional(ctx) {
		hello.Banners = sshconfig.BannersNever
	}
	if s.muxClient == nil {
		hello.Stderr = c.Stderr.Raw()
	}

	note := func(err error) { recordOutcome(c, p, *l, err) }
	t := &linkedTarget{call: c, onOutcome: note, handle: s, connector: host, machine: m, stderr: c.Stderr, route: route, resolver: s.resolverFor(c), hello: hello}
	return t, nil
}

// openRelay returns a Target that reaches m at a depot.
func (s *muxHandle) openRelay(ctx context.Context, c *factory.Call, m lookup.Machine, pass *wire.RelayPass) (Target, error) {
	p, err := c.Factory.Plane()
	if err != nil {
		return nil, err
	}
	host, err := s.acquire(ctx, c)
	if err != nil {
		return nil, err
	}
	hello := mux.Hello{Key: pass.Place.Name, Host: m.DisplayName() + " (meeting)", Plane: p.URL(), Machine: m.ID, Relay: pass}
	return &linkedTarget{handle: s, connector: host, machine: m, stderr: c.Stderr, hello: hello}, nil
}

// explainRoute explains the SSH configuration if -v is set: where it comes from, and which settings fleet
// ignores.
func explainRoute(c *command.Call, route *sshconfig.Chain) {
	if !cmdflags.GlobalsOf(c).Verbose {
		return
	}
	for _, hop := range route.Hops() {
		for _, line := range hop.Explain() {
			c.Notef("%s", line)
		}
	}
}

// linkedTarget is a Target that connects to a machine over its SSH link, or at a relay.
type linkedTarget struct {
	handle      *muxHandle
	connector   Connector
	machine     lookup.Machine
	hello       mux.Hello
	route       *sshconfig.Chain
	resolver    sshconfig.Resolver
	stderr      *command.Text
	explainErr  func(error) error // see SetErrorExplainer
	onOutcome   func(error)       // records the outcome of a request over a link; nil at a relay
	call        *factory.Call     // nil at a relay
	mayPrompt   bool              // see logInThroughSudo
	earlyStream atomic.Pointer[earlyStream]

	mu         sync.Mutex
	spareConn  net.Conn    // an unused stream that Token opened, kept for the next Dial
	spareToken secret.Text // the token that came with that stream
	// dialed is true after the first Dial. Later calls ask the mux for a new stream, because a stream that it
	// opened in advance may be dead. See agentclient.AcceptsSpareConn for the exceptions.
	dialed bool
	warned bool
	// reached is true once a request has reached the machine.
	reached atomic.Bool
	// pendingErr is the error of TryLogin or logInThroughSudo. The next request returns it, instead of waiting for the host again.
	pendingErr error
}

func (t *linkedTarget) ID() string   { return t.machine.ID }
func (t *linkedTarget) Name() string { return t.machine.Name }

func (t *linkedTarget) do(ctx context.Context, h mux.Hello) (net.Conn, *mux.Answer, error) {
	t.mu.Lock()
	failure := t.pendingErr
	t.pendingErr = nil
	t.mu.Unlock()

	if failure != nil {
		return nil, nil, failure
	}
	if t.reached.Load() { // the terminal may belong to a session by now
		h.Questions = ""
	}

	conn, a, err := t.sendWithSudo(ctx, h)
	if err == nil {
		t.reached.Store(true)
	}
	if t.onOutcome != nil && ctx.Err() == nil {
		t.onOutcome(err)
	}
	if fault.CodeOf(err) == "not_installed" && t.machine.Link != nil {
		err = adviseReinstall(err, *t.machine.Link)
	}
	if err != nil && t.explainErr != nil {
		err = t.explainErr(err)
	}

	return conn, a, err
}

// adviseReinstall gives the command with which a reinstalled host keeps its machine's name and labels.
func adviseReinstall(err error, l localstate.Link) error {
	if strings.HasPrefix(fault.Of(err).Hint, "fleet update ") { // only the program is missing, and the identity is intact
		return err
	}
	words := []string{"fleet", "install", l.Machine, "--replace"}
	if l.Name != "" {
		words = append(words, "--name", l.Name)
	}
	return fault.Of(err).WithHint("if the host was reinstalled: %s", command.Quote(words...))
}

// SetErrorExplainer makes the Target of a link pass its errors through the function explain. Call it before the first use.
func SetErrorExplainer(t Target, explain func(error) error) {
	if l, isLink := t.(*linkedTarget); isLink {
		l.explainErr = explain
		if l.pendingErr != nil {
			l.pendingErr = explain(l.pendingErr)
		}
	}
}

func (t *linkedTarget) Dial(ctx context.Context) (net.Conn, error) {
	t.mu.Lock()
	conn := t.spareConn
	fresh := !agentclient.AcceptsSpareConn(ctx) && t.dialed
	t.spareConn = nil
	t.dialed = true
	t.mu.Unlock()
	if conn != nil {
		return conn, nil
	}
	conn, _, err := t.openStream(ctx, fresh)
	return conn, err
}

func (t *linkedTarget) openStream(ctx context.Context, fresh bool) (net.Conn, secret.Text, error) {
	h := t.hello
	h.Op = mux.OpStream
	h.Fresh = fresh
	conn, a, err := t.do(ctx, h)
	if err != nil {
		return nil, secret.Text{}, err
	}
	t.warn(a.Warning)
	return conn, secret.FromString(a.Token), nil
}

// Token gets an API token by opening a stream to the agent. The next Dial reuses that stream.
func (t *linkedTarget) Token(ctx context.Context, renew bool) (secret.Text, error) {
	if tok := t.unusedToken(); !renew && !tok.Empty() {
		return tok, nil
	}

	if !renew {
		conn, tok, err := t.openStream(ctx, false)
		if err != nil {
			return secret.Text{}, err
		}

		t.mu.Lock()
		defer t.mu.Unlock()

		if t.spareConn != nil {
			t.spareConn.Close()
		}

		t.spareConn = conn
		t.spareToken = tok
		return tok, nil
	}

	h := t.hello
	h.Op = mux.OpToken
	h.Renew = true

	conn, a, err := t.do(ctx, h)
	if err != nil {
		return secret.Text{}, err
	}

	t.warn(a.Warning)
	if conn != nil {
		conn.Close() // the caller needs only the token
	}

	return secret.FromString(a.Token), nil
}

// unusedToken returns the token of an earlier call whose stream is still unused. Another request would waste that stream.
func (t *linkedTarget) unusedToken() secret.Text {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.spareConn == nil || !t.hello.Sudo {
		return secret.Text{}
	}
	return t.spareToken
}

func (t *linkedTarget) warn(text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if text != "" && !t.warned {
		t.warned = true
		t.stderr.Printf("fleet: %s\n", text)
	}
}

func (t *linkedTarget) Control(ctx context.Context, verb string) (*wire.AgentStatus, error) {
	h := t.hello
	h.Op = mux.OpControl
	h.Verb = verb
	conn, a, err := t.do(ctx, h)
	if err != nil {
		return nil, err
	}
	return a.Status, conn.Close()
}

// ConnState is called by agentclient.ConnStateOf.
func (t *linkedTarget) ConnState(ctx context.Context) wire.ConnState {
	h := t.hello
	h.Op = mux.OpState
	conn, a, err := t.connector.Do(ctx, h, nil)
	if err != nil { // the command's streams fail too, and report why
		return wire.ConnState{}
	}
	if conn != nil {
		conn.Close()
	}
	return a.State
}

func (t *linkedTarget) Close() error {
	t.earlyStream.Swap(nil).discard()

	t.mu.Lock()
	if t.spareConn != nil {
		t.spareConn.Close()
		t.spareConn = nil
	}
	t.mu.Unlock()
	return t.handle.release()
}

// ForMuxClient returns the Reach for a command that the mux runs for a client process. It uses only the connections
// that the mux has open. p is the client's SSH environment.
func ForMuxClient(client MuxClient, p sshconfig.UserEnv) Reach {
	s := &muxHandle{muxClient: client, newResolver: func(f *factory.Factory) sshconfig.Resolver {
		r := unattendedResolver(f)
		r.UserEnv = &p
		return r
	}}
	return Reach{Find: fanout.FindLinked, CheckName: s.checkName, Open: s.openLink, OpenRelay: s.openRelay, MuxClient: client}
}
