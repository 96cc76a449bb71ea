package server

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
)

// distantConn makes every round trip long enough for further connections.
type distantConn struct{ net.Conn }

func (c distantConn) Write(p []byte) (int, error) {
	<-time.After(minRoundTripForConns)
	return c.Conn.Write(p)
}

func distantLogin(t *testing.T) *ssh.Conn {
	conn := connToAgent(t, "m_1", func(c net.Conn) net.Conn { return distantConn{c} })
	conn.MeasureRoundTrip()
	return conn
}

// laneServer has one connection, and counts further logins.
type laneServer struct {
	*Server
	logins   atomic.Int32
	granted  atomic.Int32
	isPaused atomic.Bool
}

// ReserveFurtherLogin grants two logins.
func (s *laneServer) ReserveFurtherLogin(context.Context, string) error {
	if s.granted.Add(1) > 2 {
		return errors.New("no login is left")
	}
	return nil
}

func (s *laneServer) PauseFurtherLogins(context.Context, string) error {
	s.isPaused.Store(true)
	return nil
}

func newLaneServer(t *testing.T, first *ssh.Conn, further func(context.Context) (*ssh.Conn, error)) *laneServer {
	s := new(laneServer)
	s.Server = New(Config{LoginBudget: s, Dial: func(ctx context.Context, _ *sshconfig.Chain, _ func(string, ...any), _ io.Writer) (*ssh.Conn, error) {
		if !IsFurtherLogin(ctx) {
			t.Error("a further login may be retried")
		}
		s.logins.Add(1)
		return further(ctx)
	}})

	w, err := s.acquireConn(mux.Hello{RouteKey: "box"})
	if err != nil {
		t.Fatal(err)
	}
	w.conn, w.connDone, w.sshRoute = first, first.Done(), &sshconfig.Chain{Target: new(sshconfig.Config)}

	t.Cleanup(func() {
		for _, w := range s.conns {
			w.closeWithReason("")
		}
		s.wg.Wait()
	})
	return s
}

func (s *laneServer) lane(t *testing.T, connection int) (release func(), _ error) {
	client, other := net.Pipe()
	defer other.Close()
	h := mux.Hello{Op: mux.OpLane, RouteKey: "box", RuntimeDir: "/run", LaneConn: connection}
	_, release, err := (&requester{server: s.Server, hello: h, conn: client}).openLane(t.Context())
	return release, err
}

func TestFurtherLoginsSurpriseNobody(t *testing.T) { // R32
	attended := func(t *testing.T) *ssh.Conn {
		conn := distantLogin(t)
		conn.MarkAttended()
		return conn
	}

	for _, c := range []struct {
		name           string
		first, further func(*testing.T) *ssh.Conn // without further, the server refuses
		wantLogins     int32
	}{
		{name: "unattended", first: distantLogin, further: distantLogin, wantLogins: 2},
		{name: "attended", first: attended, further: distantLogin},
		{name: "refused", first: distantLogin, wantLogins: 1},
		{name: "the further login asks", first: distantLogin, further: attended, wantLogins: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newLaneServer(t, c.first(t), func(context.Context) (*ssh.Conn, error) {
				if c.further == nil {
					return nil, errors.New("refused")
				}
				return c.further(t), nil
			})

			for _, connection := range []int{1, 2, 1, 3, 4, maxLaneConns + 1} {
				s.lane(t, connection)
			}
			if got := s.logins.Load(); got != c.wantLogins {
				t.Errorf("got %d further logins, want %d", got, c.wantLogins)
			}
			if got, want := s.isPaused.Load(), c.further == nil; got != want {
				t.Errorf("other processes pause: %v, want %v", got, want)
			}
			if _, err := s.lane(t, 0); err != nil {
				t.Errorf("a lane on the first connection: %v", err)
			}
		})
	}
}

func TestFurtherLoginOutlivesItsStream(t *testing.T) { // R32
	client, command := net.Pipe()
	streamEnded := make(chan struct{})
	s := newLaneServer(t, distantLogin(t), func(context.Context) (*ssh.Conn, error) {
		command.Close()
		<-streamEnded
		return distantLogin(t), nil
	})

	h := mux.Hello{Op: mux.OpLane, RouteKey: "box", LaneConn: 1}
	if _, _, err := (&requester{server: s.Server, hello: h, conn: client}).openLane(t.Context()); err == nil {
		t.Error("a command that has gone got a lane")
	}
	close(streamEnded)

	if _, err := s.lane(t, 1); err != nil || s.logins.Load() != 1 {
		t.Errorf("the next stream: got %v after %d logins, want to use the first", err, s.logins.Load())
	}
}

func TestClosingFinishesFurtherLogin(t *testing.T) { // R32
	begun, closed := make(chan struct{}), make(chan struct{})
	further := distantLogin(t)
	s := newLaneServer(t, distantLogin(t), func(ctx context.Context) (*ssh.Conn, error) {
		close(begun)
		<-closed
		if ctx.Err() != nil {
			t.Error("the login was abandoned")
		}
		return further, nil
	})

	go func() { // does what Serve does at its end
		defer close(closed)
		<-begun
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, w := range s.conns {
			w.closeWithReason("")
		}
	}()
	if _, err := s.lane(t, 1); err == nil {
		t.Error("a closed connection got a lane")
	}
	<-further.Done()
}

func TestWatchEndsWithItsConnection(t *testing.T) { // R60
	further := distantLogin(t)
	s := newLaneServer(t, distantLogin(t), func(context.Context) (*ssh.Conn, error) { return further, nil })

	client, other := net.Pipe()
	defer other.Close()
	h := mux.Hello{Op: mux.OpWatch, RouteKey: "box", LaneConn: 1}
	watch, release, err := (&requester{server: s.Server, hello: h, conn: client}).openLane(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer release()

	further.Close()
	if _, err := watch.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("got %v, want EOF", err)
	}
}

func TestMuxLimitsLanes(t *testing.T) {
	conn := connToAgent(t, "m_1", func(c net.Conn) net.Conn { return c })
	s := newLaneServer(t, conn, nil)

	var release func()
	for range maxMuxLanes {
		var err error
		if release, err = s.lane(t, 0); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.lane(t, 0); err != errNoLane {
		t.Errorf("beyond the limit: got %v", err)
	}

	release()
	if _, err := s.lane(t, 0); err != nil {
		t.Errorf("after a lane has ended: %v", err)
	}
}

func TestIdleFurtherConnectionIsClosed(t *testing.T) { // R32
	s := New(Config{}) // a private mux keeps its other connections
	primary, _ := s.acquireConn(mux.Hello{RouteKey: "box"})
	further, _ := s.acquireConn(mux.Hello{RouteKey: "box", LaneConn: 1})
	for _, w := range []*sharedConn{primary, further} {
		w.release()
		w.usedAt = time.Now().Add(-laneConnIdleTimeout - time.Second)
		s.maintainConn(w, false)
	}
	if len(s.conns) != 1 || s.conns["box"] != primary {
		t.Errorf("the mux keeps %v", s.conns)
	}
}
