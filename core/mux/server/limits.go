package server

import (
	"errors"
	"syscall"

	"fleet.example/fleet/core/fault"
)

// A shared mux takes only as much work as it has file descriptors for. It closes the connection of any further client before it
// has done anything for that request, or answers with mux.Answer.IsFull. The command then connects by itself.

const (
	maxClients      = 1024
	maxSpareClients = 64
	maxConns        = 1024
	// minPrivateConns applies however few files a private mux may open, because its command has nowhere else to go.
	minPrivateConns = 256

	// ownFiles covers the standard streams, the listener, the Go runtime and the connection to the plane.
	ownFiles = 12
	// filesPerClient covers its socket, its output pipe, and a state file.
	filesPerClient = 3
)

// limits says how much work a server takes.
type limits struct {
	clients int // streams and commands
	// spareClients is how many more are accepted, so that a full server can still report its status and be stopped.
	spareClients int
	conns        int // SSH connections
}

// limitsFor divides a limit on open files. It leaves most of them to the clients.
func limitsFor(files int, isShared bool) limits {
	conns := min(files/4, maxConns)
	if !isShared {
		return limits{clients: maxClients, spareClients: maxSpareClients, conns: max(conns, minPrivateConns)}
	}

	spare := min(files/16, maxSpareClients)
	clients := max(files-ownFiles-conns-spare, 0) / filesPerClient
	return limits{clients: min(clients, maxClients), spareClients: spare, conns: conns}
}

// openFileLimit returns how many files this process may open, as far as that matters to limitsFor.
func openFileLimit() int {
	const usual, plenty = 1024, 1 << 16

	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return usual
	}
	return int(min(files.Cur, plenty))
}

// shouldTurnAway reports whether a request failed only because this mux is shared. The limits cannot rule that out: a proxy
// command, for example, needs several descriptors.
func (s *Server) shouldTurnAway(err error) bool {
	isExhausted := errors.Is(err, syscall.EMFILE) || fault.CodeOf(err) == "mux_full"
	return s.IsShared && isExhausted
}
