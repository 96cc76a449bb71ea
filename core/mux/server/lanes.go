package server

import (
	"context"
	"errors"
	"net"
	"strconv"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
)

// A fast stream asks for lanes (package stripe), on its own SSH connection or on further ones.
//
// Invariants (R32):
//
//   - A further SSH login follows only an unattended one. Nothing but lanes uses or waits for its connection.
//   - It begins only if the LoginBudget grants it, and is a single attempt. If it fails, no process of the account tries that host
//     again for an hour. If it was attended, or its sudo fails, this process does not.
//   - It continues when its stream ends. A mux that closes the connection or exits first gives it mux.LoginGrace to finish, because
//     a server can count an abandoned login as a failed one.

// LoginBudget counts further logins across processes. See localstate.Dirs.ReserveFurtherLogin.
type LoginBudget interface {
	ReserveFurtherLogin(ctx context.Context, host string) error
	PauseFurtherLogins(ctx context.Context, host string) error
}

// budgetHost leaves out the user, because a firewall does not know it.
func budgetHost(route *sshconfig.Chain) string {
	return net.JoinHostPort(route.Target.HostName, strconv.Itoa(route.Target.Port))
}

// IsFurtherLogin reports whether Config.Dial was called with ctx for lanes. It must then not retry.
func IsFurtherLogin(ctx context.Context) bool {
	a, ok := ctx.Value(requesterKey{}).(*requester)
	return ok && a.hello.LaneConn > 0
}

const (
	// maxMuxLanes limits the lanes and watches of all streams. Each lane can hold a window of 2 MiB.
	maxMuxLanes = 64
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

// openLane serves mux.OpLane and mux.OpWatch. The caller must call release() when it no longer uses the result.
func (req *requester) openLane(ctx context.Context) (far *silenceWatchedStream, release func(), err error) {
	w, err := req.server.acquireLaneConn(ctx, req)
	if err != nil {
		return nil, nil, err
	}

	count, remove := w.traffic.addStream(req.hello.CommandID)
	released := make(chan struct{})
	release = func() {
		close(released)
		remove()
		w.release()
		req.server.openLanes.Add(-1)
	}

	g, err := req.connectToAgentd(ctx, w)
	if err != nil { // sudo can fail or ask too
		req.server.noteFurtherLogin(w, nil, err)
	} else {
		req.server.noteFurtherLogin(w, g.conn, nil)
	}

	// The stream's own connection has verified the machine (R5), and only that machine knows the lane's ticket.
	var stream net.Conn
	if err == nil && req.hello.Op == mux.OpWatch {
		stream = req.server.watchConn(g.conn, released)
	} else if err == nil {
		stream, err = g.dialer.Dial(ctx)
	}
	if err != nil {
		release()
		return nil, nil, err
	}

	return &silenceWatchedStream{Conn: stream, agent: g, client: req, countBytes: count}, release, nil
}

// watchConn returns a stream that carries nothing, and ends with the connection.
func (s *Server) watchConn(conn *ssh.Conn, released <-chan struct{}) net.Conn {
	near, far := net.Pipe()
	s.wg.Go(func() {
		defer far.Close()
		select {
		case <-conn.Done():
		case <-released:
		}
	})
	return near
}

// acquireLaneConn returns the connection for a lane, and counts the lane, if the lane is allowed and would help.
func (s *Server) acquireLaneConn(ctx context.Context, req *requester) (*sharedConn, error) {
	s.mu.Lock()
	primary := s.conns[primaryKey(req.hello)]
	s.mu.Unlock()
	if primary == nil {
		return nil, errNoLane
	}

	primary.mu.Lock()
	conn, route := primary.liveConn(), primary.sshRoute
	primary.mu.Unlock()

	usesJumpHost := route != nil && len(route.Jumps) > 0
	switch n := req.hello.LaneConn; {
	case conn == nil, n < 0, n > maxLaneConns:
		return nil, errNoLane
	case n == 0 && req.hello.Op == mux.OpWatch:
	case n == 0 && (conn.UsesSudo() || usesJumpHost): // its channels share the window of an outer one
		return nil, errNoLane
	case n > 0 && (conn.WasAttended() || conn.RoundTrip() < minRoundTripForConns || s.pausesFurtherLogins(primary.routeKey)):
		return nil, errNoLane
	case n > 0 && !s.isOpenOrDialing(connKey(req.hello)):
		if route != nil && s.LoginBudget.ReserveFurtherLogin(ctx, budgetHost(route)) != nil { // a relay has no route, and needs no login
			return nil, errNoLane
		}
		req.mayLogInAgain = true
	}

	if s.openLanes.Add(1) > maxMuxLanes {
		s.openLanes.Add(-1)
		return nil, errNoLane
	}
	w, err := s.acquireConn(req.hello)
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

func (s *Server) isOpenOrDialing(key string) bool {
	s.mu.Lock()
	w := s.conns[key]
	s.mu.Unlock()
	if w == nil {
		return false
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	return w.liveConn() != nil || w.dialing != nil
}

func (s *sharedConn) isForLanes() bool { return s.primaryKey != "" }

// noteFurtherLogin records the outcome of a login, if it was a further one.
func (s *Server) noteFurtherLogin(w *sharedConn, conn *ssh.Conn, err error) {
	wasTried := w.isForLanes() && !errors.Is(err, context.Canceled) && !errors.Is(err, errNoLane)
	if wasTried && (err != nil || conn.WasAttended()) {
		s.furtherLoginFailedAt.Store(w.primaryKey, time.Now())
	}
}

func (s *Server) pausesFurtherLogins(primaryKey string) bool {
	at, hasFailed := s.furtherLoginFailedAt.Load(primaryKey)
	return hasFailed && time.Since(at.(time.Time)) < loginPause
}
