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
	s := &server{resolver: (*factory.Factory).SSHResolver}
	return Reach{Find: fanout.Linked, CheckName: s.checkName, Open: s.link, OpenRelay: s.meet}
}

// server is a reference-counted handle to the mux, shared by all of a command's targets.
type server struct {
	resolver  func(*factory.Factory) sshconfig.Resolver
	resolving sync.Once
	shared    sshconfig.Resolver // see server.resolverFor
	muxClient MuxClient          // set only when the mux itself runs the command for a client
	early     atomic.Pointer[earlyLink]

	mu    sync.Mutex
	host  *mux.Server
	users int
}

// unattended returns a resolver that never uses the terminal.
func unattended(f *factory.Factory) sshconfig.Resolver {
	r := f.SSHResolver()
	r.Terminal = nil
	return r
}

// resolverFor returns the same resolver for all machines of a command, so that it reads the configuration once.
func (s *server) resolverFor(c *factory.Call) sshconfig.Resolver {
	s.resolving.Do(func() {
		s.shared = s.resolver(c.Factory)
		s.shared.TransportRules = sync.OnceValues(s.shared.TransportRules)
	})
	return s.shared
}

// Connector is the part of the mux that opens streams to agents.
type Connector interface {
	Do(ctx context.Context, h mux.Hello, route mux.Route) (net.Conn, *mux.Answer, error)
}

// take acquires a reference to the mux, and connects to it on first use.
func (s *server) take(ctx context.Context, c *factory.Call) (Connector, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.muxClient != nil {
		return s.muxClient, nil
	}

	if s.host == nil {
		o, err := mux.OptionsOf(c)
		if err != nil {
			return nil, err
		}

		if s.host, err = mux.Open(ctx, o); err != nil {
			s.host = nil
			return nil, err
		}

		// The command itself holds a reference. Otherwise a private fleet-host would end between two machines, together
		// with its logins at jump hosts and its knowledge of refused ones.
		s.users++
		c.AtEnd(func() { s.leave() })
	}

	s.users++
	return s.host, nil
}

// leave releases a reference acquired by take. Releasing the last one closes the connection to the mux.
func (s *server) leave() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.muxClient != nil {
		return nil
	}

	s.users--
	if s.users > 0 {
		return nil
	}

	host := s.host
	s.host = nil
	return host.Close()
}

// link returns a Target that reaches m through the SSH destination stored for it.
func (s *server) link(ctx context.Context, c *factory.Call, m lookup.Machine) (_ Target, err error) {
	if m.Link == nil {
		return nil, fanout.NoDestination(c, m)
	}

	var t *linked
	if early := s.takeEarly(m.Link); early != nil {
		t, err = early.target, early.err
	} else {
		t, err = s.newLinked(ctx, c, m)
	}
	if err != nil {
		return nil, err
	}

	if m.Link.Sudo() && s.muxClient == nil && !sudo.IsQuiet(ctx) {
		t.passSudo(ctx)
	}

	return t, nil
}

// newLinked resolves the route to a machine that has a link. It does not connect yet.
func (s *server) newLinked(ctx context.Context, c *factory.Call, m lookup.Machine) (*linked, error) {
	p, err := c.Factory.Plane()
	if err != nil {
		return nil, err
	}

	l := m.Link
	if s.muxClient != nil {
		if d, err := sshconfig.ParseDestination(l.Host); err != nil || !s.muxClient.Connected(d.Host) {
			return nil, errors.New("there is no connection to " + l.Host)
		}
	}

	route, err := l.Route(ctx, s.resolverFor(c))
	if err != nil {
		return nil, err
	}

	explainRoute(c.Call, route)
	key, err := mux.KeyOf(route)
	if err != nil {
		return nil, err
	}

	questions := ""
	if route.First().ProxyCommand != "" && s.muxClient == nil && !sudo.IsQuiet(ctx) {
		if questions, err = c.Factory.QuestionSocket(); err != nil {
			return nil, err
		}
	}

	host, err := s.take(ctx, c)
	if err != nil {
		return nil, err
	}

	hello := mux.Hello{
		Key:       key,
		Host:      l.Host,
		Plane:     p.URL(),
		Machine:   l.Machine,
		DataDir:   l.DataDir,
		Runtime:   l.Runtime,
		Person:    p.Login().Person(),
		Sudo:      l.Sudo(),
		Questions: questions,
		Banners:   c.Factory.Banners(),
		Updates:   cmdflags.GlobalsOf(c.Call).Updates,
		Artifacts: c.Getenv("FLEET_ARTIFACT_DIR"),
	}
	if sshconfig.IsOptional(ctx) {
		hello.Banners = sshconfig.BannersNever
	}
	if s.muxClient == nil {
		hello.Stderr = c.Stderr.Raw()
	}

	note := func(err error) { noteOutcome(c, p, *l, err) }
	t := &linked{call: c, note: note, server: s, host: host, m: m, stderr: c.Stderr, route: route, resolver: s.resolverFor(c), hello: hello}
	return t, nil
}

// meet returns a Target that reaches m at a depot.
func (s *server) meet(ctx context.Context, c *factory.Call, m lookup.Machine, pass *wire.RelayPass) (Target, error) {
	p, err := c.Factory.Plane()
	if err != nil {
		return nil, err
	}
	host, err := s.take(ctx, c)
	if err != nil {
		return nil, err
	}
	hello := mux.Hello{Key: pass.Place.Name, Host: m.Label() + " (meeting)", Plane: p.URL(), Machine: m.ID, Relay: pass}
	return &linked{server: s, host: host, m: m, stderr: c.Stderr, hello: hello}, nil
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

// linked is a Target that connects to a machine over its SSH link, or at a relay.
type linked struct {
	server   *server
	host     Connector
	m        lookup.Machine
	hello    mux.Hello
	route    *sshconfig.Chain
	resolver sshconfig.Resolver
	stderr   *command.Text
	explain  func(error) error // see Explain
	note     func(error)       // records the outcome of a request over a link; nil at a relay
	call     *factory.Call     // nil at a relay
	mayAsk   bool              // see passSudo
	early    atomic.Pointer[earlyStream]

	mu    sync.Mutex
	ahead net.Conn    // an unused stream that Token opened, kept for the next Dial
	token secret.Text // the token that came with that stream
	// dialed is true after the first Dial. Later calls ask the mux for a new stream, because a stream that it
	// opened in advance may be dead. See agentclient.AcceptsSpare for the exceptions.
	dialed bool
	warned bool
	// reached is true once a request has reached the machine.
	reached atomic.Bool
	// failure is the error of TryLogin or passSudo. The next request returns it, instead of waiting for the host again.
	failure error
}

func (t *linked) ID() string   { return t.m.ID }
func (t *linked) Name() string { return t.m.Name }

func (t *linked) do(ctx context.Context, h mux.Hello) (net.Conn, *mux.Answer, error) {
	t.mu.Lock()
	failure := t.failure
	t.failure = nil
	t.mu.Unlock()

	if failure != nil {
		return nil, nil, failure
	}
	if t.reached.Load() { // the terminal may belong to a session by now
		h.Questions = ""
	}

	conn, a, err := t.request(ctx, h)
	if err == nil {
		t.reached.Store(true)
	}
	if t.note != nil && ctx.Err() == nil {
		t.note(err)
	}
	if fault.CodeOf(err) == "not_installed" && t.m.Link != nil {
		err = adviseReinstall(err, *t.m.Link)
	}
	if err != nil && t.explain != nil {
		err = t.explain(err)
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

// Explain makes the Target of a link pass its errors through explain(). Call it before the first use.
func Explain(t Target, explain func(error) error) {
	if l, isLink := t.(*linked); isLink {
		l.explain = explain
		if l.failure != nil {
			l.failure = explain(l.failure)
		}
	}
}

func (t *linked) Dial(ctx context.Context) (net.Conn, error) {
	t.mu.Lock()
	conn := t.ahead
	fresh := !agentclient.AcceptsSpare(ctx) && t.dialed
	t.ahead = nil
	t.dialed = true
	t.mu.Unlock()
	if conn != nil {
		return conn, nil
	}
	conn, _, err := t.stream(ctx, fresh)
	return conn, err
}

func (t *linked) stream(ctx context.Context, fresh bool) (net.Conn, secret.Text, error) {
	h := t.hello
	h.Op = mux.OpStream
	h.Fresh = fresh
	conn, a, err := t.do(ctx, h)
	if err != nil {
		return nil, secret.Text{}, err
	}
	t.warn(a.Warning)
	return conn, secret.Of(a.Token), nil
}

// Token gets an API token by opening a stream to the agent. The next Dial reuses that stream.
func (t *linked) Token(ctx context.Context, renew bool) (secret.Text, error) {
	if tok := t.tokenAhead(); !renew && !tok.Empty() {
		return tok, nil
	}

	if !renew {
		conn, tok, err := t.stream(ctx, false)
		if err != nil {
			return secret.Text{}, err
		}

		t.mu.Lock()
		defer t.mu.Unlock()

		if t.ahead != nil {
			t.ahead.Close()
		}

		t.ahead = conn
		t.token = tok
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

	return secret.Of(a.Token), nil
}

// tokenAhead returns the token of an earlier call whose stream is still unused. Another request would waste that stream.
func (t *linked) tokenAhead() secret.Text {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ahead == nil || !t.hello.Sudo {
		return secret.Text{}
	}
	return t.token
}

func (t *linked) warn(text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if text != "" && !t.warned {
		t.warned = true
		t.stderr.Printf("fleet: %s\n", text)
	}
}

func (t *linked) Control(ctx context.Context, verb string) (*wire.AgentStatus, error) {
	h := t.hello
	h.Op = mux.OpControl
	h.Verb = verb
	conn, a, err := t.do(ctx, h)
	if err != nil {
		return nil, err
	}
	return a.Status, conn.Close()
}

// ConnState is called by agentclient.StateOf.
func (t *linked) ConnState(ctx context.Context) wire.ConnState {
	h := t.hello
	h.Op = mux.OpState
	conn, a, err := t.host.Do(ctx, h, nil)
	if err != nil { // the command's streams fail too, and report why
		return wire.ConnState{}
	}
	if conn != nil {
		conn.Close()
	}
	return a.State
}

func (t *linked) Close() error {
	t.early.Swap(nil).discard()

	t.mu.Lock()
	if t.ahead != nil {
		t.ahead.Close()
		t.ahead = nil
	}
	t.mu.Unlock()
	return t.server.leave()
}

// ForClient returns the Reach for a command that the mux runs for a client process. It uses only the connections
// that the mux has open. p is the client's SSH environment.
func ForClient(client MuxClient, p sshconfig.Person) Reach {
	s := &server{muxClient: client, resolver: func(f *factory.Factory) sshconfig.Resolver {
		r := unattended(f)
		r.Person = &p
		return r
	}}
	return Reach{Find: fanout.Linked, CheckName: s.checkName, Open: s.link, OpenRelay: s.meet, MuxClient: client}
}
