package session

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"syscall"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/text/phrase"
)

// reverseSpec is one argument of fleet forward --reverse.
//
// Invariant: only the command line determines which local address fleet connects to. The machine can only
// announce that a new connection is waiting.
type reverseSpec struct {
	remoteListenAddr string // on the machine: a loopback address with a port, or the path of a socket
	localTarget      string // on this computer: a port, or the absolute path of a socket
}

// parseReverse parses [[BIND:]PORT:]TARGET or SOCKET:TARGET.
func parseReverse(word string) (reverseSpec, error) {
	bad := func(why string) (reverseSpec, error) {
		return reverseSpec{}, fault.Usagef("cannot forward %q: %s", word, why).WithHint("examples: 8080, 0:8080, '~/mcp.sock:3000', 5432:/run/db.sock")
	}

	s := reverseSpec{remoteListenAddr: word, localTarget: word}
	if listen, target, found := strings.CutLast(word, ":"); found {
		s = reverseSpec{remoteListenAddr: listen, localTarget: target}
	}

	port, portErr := strconv.ParseUint(s.localTarget, 10, 16)
	isPort := portErr == nil && port != 0
	if !isPort && !strings.HasPrefix(s.localTarget, "/") {
		return bad("TARGET must be a port from 1 to 65535, or the absolute path of a UNIX socket on this workstation")
	}
	if colon := strings.LastIndexByte(s.remoteListenAddr, ':'); colon >= 0 && isLocalHost(s.remoteListenAddr[colon+1:]) &&
		!strings.HasPrefix(s.localTarget, "/") {
		s.remoteListenAddr = s.remoteListenAddr[:colon] // as in ssh -R
	}

	if strings.HasPrefix(s.remoteListenAddr, "/") || strings.HasPrefix(s.remoteListenAddr, "~/") {
		if strings.Contains(s.remoteListenAddr, ":") {
			return bad("TARGET is always on this workstation, so omit the host")
		}
		return s, nil
	}

	s.remoteListenAddr = strings.TrimPrefix(s.remoteListenAddr, "localhost:")
	if !strings.Contains(s.remoteListenAddr, ":") {
		s.remoteListenAddr = "127.0.0.1:" + s.remoteListenAddr
	}

	if _, err := agentpath.ParseLoopback(s.remoteListenAddr); err != nil {
		return bad("the machine can listen only on a loopback port or a socket, and TARGET must not include a host")
	}

	return s, nil
}

// dialLocalTarget connects to the target on this computer.
func (s reverseSpec) dialLocalTarget(ctx context.Context) (conn net.Conn, err error) {
	var d net.Dialer
	if strings.HasPrefix(s.localTarget, "/") {
		conn, err = d.DialContext(ctx, "unix", s.localTarget)
	} else if conn, err = d.DialContext(ctx, "tcp", "127.0.0.1:"+s.localTarget); errors.Is(err, syscall.ECONNREFUSED) {
		if six, err := d.DialContext(ctx, "tcp", "[::1]:"+s.localTarget); err == nil { // some programs listen only on IPv6
			return six, nil
		}
	}
	if err != nil {
		return nil, fmt.Errorf("cannot connect to %s on this workstation: %w", s.localTarget, err)
	}

	return conn, nil
}

// startReverse opens a listener on the machine, and forwards incoming connections in the background until the
// context ends. It calls end() if the listener fails permanently.
func (f *forwarder) startReverse(ctx context.Context, s reverseSpec, machine string, end context.CancelCauseFunc) error {
	l, err := f.client.Listen(ctx, s.remoteListenAddr)
	if err != nil {
		return err
	}

	arrived := func() {
		select {
		case <-ctx.Done():
			return
		case f.connSlots <- struct{}{}:
		}

		f.wg.Go(func() {
			defer func() { <-f.connSlots }()
			if conn, err := l.Accept(ctx); err == nil {
				f.forwardConn(ctx, conn, s.dialLocalTarget)
			} else if ctx.Err() == nil {
				f.reportProblem(err)
			}
		})
	}

	notice := func(text string) { f.reportProblem(errors.New(text)) }
	if f.status != nil {
		notice = f.status.SetStatus
	}

	f.wg.Go(func() { end(l.Serve(ctx, notice, arrived)) })
	at, _ := netip.ParseAddrPort(l.Address) // for a UNIX socket, parsing fails and the port stays 0
	doc := wire.PortForward{Schema: wire.SchemaForward, Machine: machine, ListenAddr: l.Address, ListenPort: int(at.Port()),
		Target: s.localTarget, Reverse: true}
	return f.call.PrintResult(phrase.WithMachineRef(machine, f.machineName, doc), nil, func() error {
		_, err := f.call.Stdout.Printf("%s:%s -> %s\n", f.machineName, l.Address, s.localTarget)
		return err
	})
}
