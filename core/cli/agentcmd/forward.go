package agentcmd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/socket"
	"fleet.example/fleet/core/wire"
)

func forwardCommand(via reach.Reach) *command.Command {
	return &command.Command{Name: "forward", Args: "MACHINE [[BIND:]PORT:]TARGET…",
		Summary: "forward a local port to a machine, or a machine's port to this computer",
		Help: `TARGET is a TCP port on the machine's loopback interface, the path of a UNIX socket on the
machine, or agent. PORT is the local port. 0 means any free port, which fleet prints. Without
PORT, both ports are the same. BIND is a local loopback address, by default 127.0.0.1. Every
user of this computer can connect to the port.

  8080                                    the same port on both sides
  0:8080                                  any free local port
  5432:/run/postgresql/.s.PGSQL.5432      from a port to a socket
  0:agent                                 the agent's API; see below

The forward runs until you interrupt it. If the connection to the machine is lost, open
connections through the port are lost too. New connections reach the machine again. With
--session, the forward ends when that session ends.

With --reverse, PORT is on the machine's loopback interface, and TARGET is a loopback port or
a UNIX socket of this computer. Every account on the machine can connect to the port. To admit
only the machine's own account, give the path of a new socket instead of PORT:

  fleet forward --reverse box 3000
  fleet forward --reverse box '~/mcp.sock:3000'

PORT:agent serves the agent's API to programs that cannot use its UNIX socket. Create a token
of at least 32 characters and write it to the standard input of this command. Each request
must then have the header "Authorization: Bearer TOKEN". All other requests, and all requests
of browsers, are refused.`,
		Min: 2, Max: -1, Flags: append(command.JSONFlags(false),
			command.Bool(nil, "reverse", "listen on the machine, and connect to TARGET on this computer").Alias("R"),
			command.String(nil, "session", "", "stop forwarding when `SESSION` on the machine ends")),
		Run: func(ctx context.Context, c *command.Call) error {
			var specs []forwardSpec
			var reverse []reverseSpec
			for _, word := range c.Args[1:] {
				if c.Bool("reverse") {
					s, err := parseReverse(word)
					if err != nil {
						return err
					}
					reverse = append(reverse, s)
					continue
				}
				s, err := parseForward(word)
				if err != nil {
					return err
				}
				specs = append(specs, s)
			}
			if err := fanout.CheckWord(c.Arg(0)); err != nil {
				return err
			}
			if s := c.String("session"); c.IsSet("session") {
				if err := checkSession(s); err != nil {
					return err
				}
			}
			toAgent := slices.ContainsFunc(specs, func(s forwardSpec) bool { return s.target == agentTarget })
			var caller secret.Digest
			if toAgent {
				var err error
				if caller, err = callerToken(c); err != nil {
					return err
				}
			}
			return reach.WithAgent(ctx, c, via, func(o *fanout.One, t reach.Target, a *agentclient.Client) error {
				var port *agentPort
				if toAgent {
					port = newAgentPort(t, caller)
				}
				return forwardAll(ctx, o, a, specs, reverse, port)
			})
		}}
}

// forwardSpec is one argument of the form [[BIND:]PORT:]TARGET.
type forwardSpec struct {
	bind   string // a loopback address
	port   uint16 // the local port, or 0 for any free port
	target string // a port or socket on the machine, or agentTarget
}

func parseForward(word string) (forwardSpec, error) {
	bad := func(why string) (forwardSpec, error) {
		return forwardSpec{}, fault.Usagef("cannot forward %q: %s", printable.Line(word), why).
			WithHint("examples: 8080, 0:8080, 5432:/run/db.sock, 0:agent")
	}
	s := forwardSpec{bind: "127.0.0.1"}
	rest := word
	number := func(t string) (uint16, bool) {
		n, err := strconv.ParseUint(t, 10, 16)
		return uint16(n), err == nil && t[0] != '+'
	}
	isTarget := func(t string) bool {
		n, ok := number(t)
		return t == agentTarget || strings.HasPrefix(t, "/") || strings.HasPrefix(t, "~/") || ok && n != 0
	}
	if isTarget(rest) {
		n, ok := number(rest)
		if !ok && rest != agentTarget {
			return bad("a socket path must be preceded by a local PORT, as in 0:" + rest)
		}
		s.port, s.target = n, rest
		return s, nil
	}
	first, after, ok := strings.Cut(rest, ":")
	if strings.HasPrefix(rest, "[") {
		first, after, ok = strings.Cut(rest[1:], "]:")
	}
	if !ok {
		return bad(notTarget(rest))
	}
	if n, isPort := number(first); isPort && !strings.HasPrefix(rest, "[") {
		s.port, rest = n, after
	} else {
		s.bind = first
		if s.bind == "localhost" {
			s.bind = "127.0.0.1"
		}
		if _, err := place.Loopback(net.JoinHostPort(s.bind, "0")); err != nil {
			return bad("BIND must be a loopback address")
		}
		port, target, ok := strings.Cut(after, ":")
		n, isPort := number(port)
		if !ok || !isPort {
			return bad("BIND must be followed by a PORT from 0 to 65535")
		}
		s.port, rest = n, target
	}
	if !isTarget(rest) {
		return bad(notTarget(rest))
	}
	s.target = rest
	return s, nil
}

// notTarget returns the reason why a word is not a valid TARGET.
func notTarget(t string) string {
	host, port, ok := strings.Cut(t, ":")
	_, err := strconv.ParseUint(port, 10, 64)
	switch _, notNumber := strconv.ParseUint(t, 10, 64); {
	case t == "":
		return "TARGET is missing"
	case notNumber == nil:
		return "TARGET must be a port from 1 to 65535, not " + t
	case ok && host != "" && err == nil:
		return fmt.Sprintf("TARGET is always on the machine itself, so omit the host %q", host)
	}
	return fmt.Sprintf("TARGET %q is invalid: it must be a port, the path of a UNIX socket, or the word agent", t)
}

const (
	// maxForwarded limits the concurrent connections of one fleet forward command.
	maxForwarded = 512
	// sessionEvery is how often fleet checks whether the session named by --session is still running.
	sessionEvery = 2 * time.Second
	// forwardIn is the timeout for connecting to the target.
	forwardIn = 30 * time.Second
)

// forwardAll opens a listener for each forward in "specs" and "reverse". It forwards connections until the
// context is canceled or the session named by --session ends.
func forwardAll(ctx context.Context, o *fanout.One, a *agentclient.Client, specs []forwardSpec, reverse []reverseSpec, port *agentPort) error {
	c := o.Call
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	session := c.String("session")
	if session != "" {
		s, err := a.Session(ctx, session)
		if err != nil {
			return err
		}
		if over(s) {
			return fault.New(fault.Refused, wire.CodeConflict, "session %s has ended", session)
		}
	}
	f := &forwarding{call: c, name: o.Machine.Label(), client: a, slots: make(chan struct{}, maxForwarded)}
	listeners := make([]net.Listener, 0, len(specs))
	defer func() {
		cancel(nil)
		f.wg.Wait()
	}()
	for _, s := range specs {
		l, err := net.Listen("tcp", net.JoinHostPort(s.bind, strconv.Itoa(int(s.port))))
		if err != nil {
			for _, l := range listeners {
				l.Close()
			}
			return fmt.Errorf("cannot listen: %w", err)
		}
		listeners = append(listeners, l)
	}
	for i, l := range listeners {
		context.AfterFunc(ctx, func() { l.Close() })
		f.wg.Go(func() {
			if specs[i].target == agentTarget {
				port.serve(ctx, l)
				return
			}
			f.accept(ctx, l, specs[i].target)
		})
		if err := f.say(l, specs[i].target, o.Machine.ID); err != nil {
			return err
		}
	}
	for _, s := range reverse {
		if err := f.reverse(ctx, s, o.Machine.ID, cancel); err != nil {
			return err
		}
	}
	if session != "" {
		f.wg.Go(func() { f.follow(ctx, session, cancel) })
	}
	<-ctx.Done()
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return ctx.Err()
}

func over(s *wire.Session) bool { return s.State == wire.SessionExited || s.State == wire.SessionGone }

// forwarding holds the state of a running fleet forward command.
type forwarding struct {
	call   *command.Call
	name   string
	client *agentclient.Client
	slots  chan struct{}
	wg     sync.WaitGroup

	mu   sync.Mutex
	said string // the last error printed, to suppress repeats
}

func (f *forwarding) say(l net.Listener, target, machine string) error {
	at := l.Addr().(*net.TCPAddr)
	if f.call.WantsJSON() {
		return f.call.Print(wire.Forward{Schema: wire.SchemaForward, Machine: machine, Listen: at.String(), Port: at.Port, Target: target})
	}
	_, err := f.call.Stdout.Printf("%s -> %s:%s\n", at, f.name, target)
	return err
}

func (f *forwarding) accept(ctx context.Context, l net.Listener, target string) {
	for {
		conn, err := l.Accept()
		if err != nil {
			if ctx.Err() != nil {
				return
			}
			f.trouble(err) // Accept failed, for example because too many files are open; existing connections continue
			select {
			case <-ctx.Done():
				return
			case <-time.After(100 * time.Millisecond):
			}
			continue
		}
		select {
		case f.slots <- struct{}{}:
		default:
			f.trouble(fmt.Errorf("too many open connections (limit %d)", maxForwarded))
			conn.Close()
			continue
		}
		f.wg.Go(func() {
			defer func() { <-f.slots }()
			f.pass(ctx, conn, func(ctx context.Context) (net.Conn, error) { return f.client.Forward(ctx, target) })
		})
	}
}

// pass forwards one connection.
func (f *forwarding) pass(ctx context.Context, conn net.Conn, dial func(context.Context) (net.Conn, error)) {
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	defer conn.Close()
	dialing, cancel := context.WithTimeout(ctx, forwardIn)
	far, err := dial(dialing)
	cancel()
	if err != nil {
		if ctx.Err() == nil {
			f.trouble(err)
		}
		return
	}
	f.trouble(nil)
	stopFar := context.AfterFunc(ctx, func() { far.Close() })
	defer stopFar()
	defer far.Close()
	socket.Splice(conn, far)
}

// trouble prints a problem, unless it is the same as the last printed one.
func (f *forwarding) trouble(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	words := ""
	if err != nil {
		words = fault.Of(err).Msg
	}
	if words == f.said {
		return
	}
	f.said = words
	if words != "" {
		f.call.Notef("fleet: %s: %s", f.name, words)
	}
}

// follow stops forwarding when the session ends. If the machine is unreachable, follow keeps waiting.
func (f *forwarding) follow(ctx context.Context, id string, end context.CancelCauseFunc) {
	tick := time.NewTicker(sessionEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		s, err := f.client.Session(ctx, id)
		switch {
		case err != nil && fault.Of(err).Code == wire.CodeNotFound, err == nil && over(s):
			end(fault.New(fault.Failure, "session_ended", "session %s has ended, so the forward ends too", id))
			return
		}
	}
}
