package server

import (
	"context"
	"errors"
	"net"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh"
)

// A fast stream asks for lanes (package stripe), on its own SSH connection or on further ones.
//
// Invariant (R32): a further SSH login follows only an unattended one, and none comes within loginPause of a failed or attended
// further login. Nothing but lanes uses or waits for a further connection.

const (
	// maxLanes limits the lanes of all streams. Each can hold a window of 2 MiB.
	maxLanes = 64
	// maxLaneConns limits the further connections to one destination.
	maxLaneConns = 4
	// minRoundTripForConns is the round trip from which one TCP connection carries less than the processors can.
	minRoundTripForConns = 30 * time.Millisecond
	// laneConnIdleTimeout is how long an unused further connection stays open. The server may still be delivering its last bytes.
	laneConnIdleTimeout = 10 * time.Minute
	// loginPause outlasts the windows in which sshd and fail2ban count failures.
	loginPause = time.Hour
)

var errNoLane = fault.New(fault.Refused, "mux", "no lane is available")

// openLane serves mux.OpLane. The caller must call release() when it no longer uses the lane.
func (a *requester) openLane(ctx context.Context) (far *silenceWatchedStream, release func(), err error) {
	w, err := a.server.acquireLaneConn(a)
	if err != nil {
		return nil, nil, err
	}

	count, remove := w.traffic.addStream(a.hello.CommandID)
	release = func() {
		remove()
		w.release()
		a.server.openLanes.Add(-1)
	}

	g, err := a.connectToAgentd(ctx, w)
	if err != nil { // sudo can fail or ask too
		a.server.noteFurtherLogin(w, nil, err)
	} else {
		a.server.noteFurtherLogin(w, g.conn, nil)
	}

	// The stream's own connection has verified the machine (R5), and only that machine knows the lane's ticket.
	var stream net.Conn
	if err == nil {
		stream, err = g.dialer.Dial(ctx)
	}
	if err != nil {
		release()
		return nil, nil, err
	}

	return &silenceWatchedStream{Conn: stream, agent: g, client: a, countBytes: count}, release, nil
}

// acquireLaneConn returns the connection for a lane, and counts the lane, if the lane is allowed and would help.
func (s *Server) acquireLaneConn(a *requester) (*sharedConn, error) {
	s.mu.Lock()
	primary := s.conns[primaryKey(a.hello)]
	s.mu.Unlock()
	if primary == nil {
		return nil, errNoLane
	}

	primary.mu.Lock()
	conn, route := primary.liveConn(), primary.sshRoute
	primary.mu.Unlock()

	switch n := a.hello.LaneConn; {
	case conn == nil, n < 0, n > maxLaneConns:
		return nil, errNoLane
	case n == 0 && (conn.UsesSudo() || (route != nil && len(route.Jumps) > 0)): // its channels share the window of an outer one
		return nil, errNoLane
	case n > 0 && (conn.WasAttended() || conn.RoundTrip() < minRoundTripForConns || s.pausesFurtherLogins(primary.routeKey)):
		return nil, errNoLane
	}

	if s.openLanes.Add(1) > maxLanes {
		s.openLanes.Add(-1)
		return nil, errNoLane
	}
	w, err := s.acquireConn(a.hello)
	if err != nil {
		s.openLanes.Add(-1)
		return nil, err
	}

	if w != primary {
		w.mu.Lock()
		w.sshRoute = route
		w.mu.Unlock()
	}
	return w, nil
}

func (w *sharedConn) isForLanes() bool { return w.primaryKey != "" }

// noteFurtherLogin records the outcome of a login, if it was a further one.
func (s *Server) noteFurtherLogin(w *sharedConn, conn *ssh.Conn, err error) {
	if w.isForLanes() && !errors.Is(err, context.Canceled) && (err != nil || conn.WasAttended()) {
		s.furtherLoginFailedAt.Store(w.primaryKey, time.Now())
	}
}

func (s *Server) pausesFurtherLogins(primaryKey string) bool {
	at, hasFailed := s.furtherLoginFailedAt.Load(primaryKey)
	return hasFailed && time.Since(at.(time.Time)) < loginPause
}
