package server

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/askpass"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/agentpath"
)

// dialTimeout is the time limit for a dial. This includes all hops and the wait for a person to touch a
// security key.
const dialTimeout = 3 * time.Minute

// sharedConn is the SSH connection that all clients with the same SSH configuration share. If the connection
// is lost, the next client reconnects.
type sharedConn struct {
	server *Server
	key    string
	host   string // the SSH destination as the person typed it

	mu      sync.Mutex
	route   *sshconfig.Chain // nil until a client has sent it, and for a relay
	conn    *ssh.Conn
	dead    <-chan struct{}
	trust   string // the snapshot of the host key pins that Config.Trusted last returned
	attempt *attempt
	awaited <-chan struct{} // the channel on which expectAnswer waits for incoming data
	output  *dialOutput     // stderr of helpers such as a ProxyCommand; unsent output is shown at the next dial
	failed  error           // why the connection is down, for mux.OpStatus
	since   time.Time       // when the connection entered its current state
	used    time.Time
	clients int
	busy    int // the number of background tasks that use the connection
	agents  map[agentKey]*agent

	sharing     sharing
	abandonedAt time.Time // see wire.ConnState
}

// agentKey distinguishes the agents that are reachable over the same SSH connection.
type agentKey struct{ plane, machine, data, runtime string }

// attempt is a dial in progress. Several clients can wait for the same attempt.
type attempt struct {
	done    chan struct{}
	conn    *ssh.Conn
	err     error
	waiting int
	cancel  context.CancelFunc
	dropped string // why drop() canceled the dial; empty if it did not
	output  *dialOutput
}

func connKey(h mux.Hello) string {
	if h.Sudo { // the user's own agent on that host needs another connection
		return h.Key + " sudo"
	}
	return h.Key
}

// sharedConn returns the shared connection for the route in h, creating it if necessary, and registers
// the caller as one of its clients.
func (s *Server) sharedConn(h mux.Hello) (*sharedConn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	key := connKey(h)
	w := s.conns[key]
	if w == nil {
		if len(s.conns) >= s.maxConns && !s.evict() {
			return nil, fault.New(fault.Refused, "mux_full", "too many shared connections (limit %d)", s.maxConns).
				WithHint("all of them are in use: lower --parallel, or use --no-mux to run the command without shared connections")
		}
		now := time.Now()
		w = &sharedConn{server: s, key: key, host: h.Host, since: now, used: now, agents: map[agentKey]*agent{}}
		s.conns[key] = w
	}

	w.mu.Lock()
	w.clients++
	w.used = time.Now()
	w.mu.Unlock()
	return w, nil
}

// connLimit returns how many SSH connections the server keeps. It leaves most file descriptors to the clients, and to
// the connections that are being opened or closed.
func connLimit() int {
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return fewestConns
	}
	return int(min(max(files.Cur/4, fewestConns), mostConns))
}

// evict closes the connection that has been unused for the longest time. It returns false if all are in use. The
// caller holds s.mu, so no connection gets a new client meanwhile.
func (s *Server) evict() bool {
	var oldest *sharedConn
	var since time.Time
	for _, w := range s.conns {
		w.mu.Lock()
		if w.clients == 0 && w.busy == 0 && (oldest == nil || w.used.Before(since)) {
			oldest, since = w, w.used
		}
		w.mu.Unlock()
	}

	if oldest == nil {
		return false
	}

	delete(s.conns, oldest.key)
	oldest.drop("")
	return true
}

// leave releases a connection that Server.sharedConn returned.
func (w *sharedConn) leave() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.clients--
	w.used = time.Now()
}

// live returns the connection if it has not ended. The caller holds w.mu.
func (w *sharedConn) live() *ssh.Conn {
	if w.conn == nil {
		return nil
	}
	select {
	case <-w.dead:
		return nil
	default:
		return w.conn
	}
}

// up returns a live connection. It dials if there is none.
func (s *Server) up(ctx context.Context, w *sharedConn, a *requester) (*ssh.Conn, error) {
	w.mu.Lock()
	if conn := w.live(); conn != nil {
		if mark, ok := s.trusted(conn, w.route, w.trust); ok {
			w.trust = mark
			s.expectAnswer(w, conn, a)
			w.mu.Unlock()
			return conn, nil
		}
		a.note("the pinned host key of %s has changed; closing the connection", conn.Config)
	}

	w.discard()
	if a.call != nil && !a.call.Begun() {
		w.mu.Unlock()
		return nil, errDown
	}

	if w.route == nil && a.hello.Relay == nil {
		w.mu.Unlock()
		route, err := a.route()
		if err != nil {
			return nil, err
		}

		w.mu.Lock()
		if w.route == nil {
			w.route = route
		}

		if conn := w.live(); conn != nil { // another client has dialed meanwhile
			w.mu.Unlock()
			return conn, nil
		}
	}

	t := w.attempt
	if t == nil {
		t = s.dial(w, a)
	}

	t.waiting++
	w.mu.Unlock()

	ctx, present := a.watch(ctx)
	err := a.await(ctx, t)
	present()

	w.mu.Lock()
	defer w.mu.Unlock()

	w.stopWaiting(t)
	return t.conn, err
}

// stopWaiting removes one waiter from a dial, and cancels the dial if none are left. The caller holds w.mu.
func (w *sharedConn) stopWaiting(t *attempt) {
	t.waiting--
	if t.waiting == 0 {
		t.cancel()
		if w.attempt == t {
			w.attempt = nil // the dial was canceled, so the next client must not share it
		}
	}
}

func (s *Server) trusted(conn *ssh.Conn, route *sshconfig.Chain, seen string) (string, bool) {
	if s.Trusted == nil || route == nil {
		return "", true
	}
	return s.Trusted(conn, route, seen)
}

type requesterKey struct{}

// CommandOf identifies the command for which Config.Dial was called with ctx. The result can be empty.
func CommandOf(ctx context.Context) string {
	a, ok := ctx.Value(requesterKey{}).(*requester)
	switch {
	case !ok:
		return ""
	case a.call != nil:
		return a.call.id
	}
	return a.hello.Command
}

// AskOf returns the way to ask the user for whom Config.Dial was called with ctx, or nil.
func AskOf(ctx context.Context) askpass.Ask {
	if a, ok := ctx.Value(requesterKey{}).(*requester); ok && a.hello.Questions != "" {
		return a.ask
	}
	return nil
}

// BannersOf returns the choice of the command for which Config.Dial was called with ctx.
func BannersOf(ctx context.Context) sshconfig.Banners {
	if a, ok := ctx.Value(requesterKey{}).(*requester); ok {
		return a.hello.Banners
	}
	return sshconfig.BannersIfFailed
}

// dial starts connecting in the background. The caller holds w.mu.
func (s *Server) dial(w *sharedConn, a *requester) *attempt {
	ctx, cancel := context.WithTimeout(context.WithValue(context.Background(), requesterKey{}, a), dialTimeout)
	t := &attempt{done: make(chan struct{}), cancel: cancel, output: newDialOutput()}
	if w.output != nil {
		t.output.Write(w.output.afterDial()) // this output may explain why the last connection ended
		w.output = nil
	}

	w.attempt, w.since = t, time.Now()
	route := w.route
	s.wg.Go(func() { // this goroutine ends with the dial, which is canceled when no client waits for it any more
		defer close(t.done)
		conn, err := s.connect(ctx, route, a, t.output)
		mark := ""
		if err == nil {
			// Check the pinned host key again: an SSH login can take minutes, and the pin may have been
			// removed.
			var ok bool
			if mark, ok = s.trusted(conn, route, ""); !ok {
				err = fault.New(fault.HostKey, "host_key_changed", "the pinned host key of %s changed during the login", w.host)
				s.wg.Go(func() { conn.Close() })
			}
		}

		if s.Outcome != nil && route != nil {
			s.Outcome(a.hello, err)
		}

		w.mu.Lock()
		defer w.mu.Unlock()

		current := w.attempt == t
		if current {
			w.attempt = nil
			w.failed = err
			w.since = time.Now()
		}

		switch {
		case err != nil:
			t.err = err
		case !current:
			t.err = context.Canceled
			s.wg.Go(func() { conn.Close() })
		}
		if t.dropped != "" && t.err != nil {
			t.err = fault.New(fault.Unreachable, "mux", "cannot connect: %s", t.dropped)
		}
		if t.err != nil {
			if current && errors.Is(err, context.Canceled) {
				w.failed = nil // a canceled dial is not a failure
			}
			return
		}

		t.output.markDialed()
		if w.live() != nil { // the old connection is still silent (see expectAnswer)
			w.abandonedAt = time.Now()
		}

		w.discard()
		t.conn, w.conn, w.dead, w.output = conn, conn, conn.Done(), t.output
		w.trust = mark
	})

	return t
}

func (s *Server) connect(ctx context.Context, route *sshconfig.Chain, a *requester, output io.Writer) (*ssh.Conn, error) {
	if pass := a.hello.Relay; pass != nil {
		return s.OpenRelay(ctx, pass)
	}
	return s.Dial(ctx, route, a.note, output)
}

// discard closes the SSH connection and the agents' spare streams in the background. The connection is closed
// first, because closing a stream on a dead connection can be slow. The caller holds w.mu.
func (w *sharedConn) discard() {
	conn, agents := w.conn, w.agents
	if conn == nil && len(agents) == 0 {
		return
	}

	if conn != nil {
		w.abandonedAt = cmp.Or(conn.TimedOutAt(), w.abandonedAt)
		w.conn = nil
		w.dead = nil
		w.since = time.Now()
	}

	w.agents = map[agentKey]*agent{}
	w.server.wg.Go(func() {
		if conn != nil {
			conn.Close() // waits for helper programs, such as a ProxyCommand, to exit
		}
		for _, g := range agents {
			g.end()
		}
	})
}

// drop closes the connection. If "why" is not empty, mux.OpStatus shows it as the reason.
func (w *sharedConn) drop(why string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.attempt != nil {
		w.attempt.dropped = why
		w.attempt.cancel()
		w.attempt = nil
	}
	w.discard()
	if why != "" {
		w.failed = errors.New(why)
	}
}

// agent returns the state for the agent that h addresses, creating it on first use.
func (s *Server) agent(w *sharedConn, conn *ssh.Conn, h mux.Hello, note func(string, ...any)) *agent {
	k := agentKey{h.Plane, h.Machine, h.DataDir, h.Runtime}
	w.mu.Lock()
	defer w.mu.Unlock()
	g := w.agents[k]
	if g == nil || g.conn != conn {
		g = &agent{server: s, conn: conn, machine: h.Machine, sharedConn: w, hello: h,
			reach: ssh.NewAgentSocket(conn, agentpath.Dirs{Data: h.DataDir, Runtime: h.Runtime}, h.Machine, note)}
		g.reach.Person = h.Person
		w.agents[k] = g
	}
	return g
}

// forget closes all connections to the given plane's machines.
func (s *Server) forget(plane string) {
	s.mu.Lock()
	conns := s.list()
	s.mu.Unlock()

	for _, w := range conns {
		w.mu.Lock()
		used := false
		for k := range w.agents {
			used = used || k.plane == plane
		}
		w.mu.Unlock()
		if used {
			w.drop("the login session at the plane ended")
		}
	}
}

// list returns the connections sorted by host. The caller holds s.mu.
func (s *Server) list() []*sharedConn {
	out := make([]*sharedConn, 0, len(s.conns))
	for _, w := range s.conns {
		out = append(out, w)
	}
	slices.SortFunc(out, func(a, b *sharedConn) int {
		return cmp.Or(strings.Compare(a.host, b.host), strings.Compare(a.key, b.key))
	})
	return out
}

// status describes the server and its connections.
func (s *Server) status() *wire.Mux {
	s.mu.Lock()
	conns := s.list()
	s.mu.Unlock()
	m := s.Config.Status
	m.Schema = wire.SchemaMux
	m.Running = true
	m.Connections = []wire.MuxConnection{}
	for _, w := range conns {
		m.Connections = append(m.Connections, w.status())
	}
	return &m
}

func (w *sharedConn) status() wire.MuxConnection {
	w.mu.Lock()
	defer w.mu.Unlock()

	c := wire.MuxConnection{Host: w.host, State: wire.MuxDown, Since: wire.Time{Time: w.since.UTC()}, Clients: w.clients, Machines: []string{}}
	if w.route != nil {
		c.Destination = w.route.Target.String()
	}

	switch {
	case w.attempt != nil:
		c.State = wire.MuxReconnecting
	case w.live() != nil:
		c.State = wire.MuxConnected
	case w.failed != nil:
		c.Error = fault.Of(w.failed).Msg
	}

	for k, g := range w.agents {
		c.Machines = append(c.Machines, k.machine)
		g.mu.Lock()
		if g.update != nil {
			c.Updates = append(c.Updates, *g.update)
		}
		g.mu.Unlock()
	}

	slices.SortFunc(c.Updates, func(a, b wire.MuxUpdate) int { return strings.Compare(a.Machine, b.Machine) })
	slices.Sort(c.Machines)
	c.Machines = slices.Compact(c.Machines)
	return c
}
