package session

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/text/printable"
)

// forwardSpec is one argument of the form [[BIND:]PORT:]TARGET.
type forwardSpec struct {
	localBindAddr string // a loopback address
	localPort     uint16 // the local port, or 0 for any free port
	remoteTarget  string // a port or socket on the machine, HOST:PORT, or agentTarget
}

func parseForward(word string) (forwardSpec, error) {
	bad := func(why string) (forwardSpec, error) {
		return forwardSpec{}, fault.Usagef("cannot forward %q: %s", printable.Line(word), why).
			WithHint("examples: 8080, 0:8080, 8080:printer:80, 5432:/run/db.sock, 0:agent")
	}

	s := forwardSpec{localBindAddr: "127.0.0.1"}
	rest := word
	number := func(t string) (uint16, bool) {
		n, err := strconv.ParseUint(t, 10, 16)
		return uint16(n), err == nil && t[0] != '+'
	}

	isTarget := func(t string) bool {
		n, ok := number(t)
		isPort := ok && n != 0
		isSocket := strings.HasPrefix(t, "/") || strings.HasPrefix(t, "~/")
		return t == agentTarget || isSocket || isPort
	}
	if isTarget(rest) {
		n, ok := number(rest)
		if !ok && rest != agentTarget {
			return bad("a socket path must be preceded by a local PORT, as in 0:" + rest)
		}
		s.localPort, s.remoteTarget = n, rest
		return s, nil
	}

	if host, port, ok := wire.SplitForwardTarget(rest); ok && !isLocalHost(host) {
		return bad("a host must be preceded by a local PORT, as in " + port + ":" + rest)
	}

	first, after, ok := strings.Cut(rest, ":")
	if strings.HasPrefix(rest, "[") {
		first, after, ok = strings.Cut(rest[1:], "]:")
	}
	if !ok {
		return bad(explainInvalidTarget(rest))
	}

	if n, isPort := number(first); isPort && !strings.HasPrefix(rest, "[") {
		s.localPort, rest = n, after
	} else {
		s.localBindAddr = first
		if s.localBindAddr == "localhost" {
			s.localBindAddr = "127.0.0.1"
		}

		if _, err := agentpath.ParseLoopback(net.JoinHostPort(s.localBindAddr, "0")); err != nil {
			return bad("BIND must be a loopback address")
		}

		port, target, ok := strings.Cut(after, ":")
		n, isPort := number(port)
		if !ok || !isPort {
			return bad("BIND must be followed by a PORT from 0 to 65535")
		}
		s.localPort, rest = n, target
	}

	host, port, hasHost := wire.SplitForwardTarget(rest)
	switch {
	case hasHost && isLocalHost(host): // workspace tokens accept only a bare port
		rest = port
	case !hasHost && !isTarget(rest):
		return bad(explainInvalidTarget(rest))
	}

	s.remoteTarget = rest
	return s, nil
}

// isLocalHost reports whether a host name means the loopback interface that a TARGET port is on.
func isLocalHost(host string) bool { return host == "localhost" || host == "127.0.0.1" }

// explainInvalidTarget returns the reason why a word is not a valid TARGET.
func explainInvalidTarget(t string) string {
	_, notNumber := strconv.ParseUint(t, 10, 64)
	switch {
	case t == "":
		return "TARGET is missing"
	case notNumber == nil:
		return "TARGET must be a port from 1 to 65535, not " + t
	}

	return fmt.Sprintf("TARGET %q is invalid: it must be a port, HOST:PORT, the path of a UNIX socket, or the word agent", t)
}
