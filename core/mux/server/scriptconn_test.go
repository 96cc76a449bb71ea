package server

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
)

func TestScriptCommandEndsAfterItsFurtherLogin(t *testing.T) { // R32
	for _, row := range []struct {
		name       string
		begunBy    string
		loginTakes time.Duration
		wantDelay  time.Duration
	}{
		{"its own", "copy", time.Second, time.Second},
		{"one that hangs", "copy", time.Minute, mux.LoginGrace},
		{"another command's", "other", time.Second, 0},
	} {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := startScriptMux(t)
				m.Dial = func(ctx context.Context, _ *sshconfig.Chain, _ func(string, ...any), _ io.Writer) (*ssh.Conn, error) {
					select {
					case <-time.After(row.loginTakes):
					case <-ctx.Done():
					}
					return nil, errors.New("refused")
				}
				m.LoginBudget = new(laneServer)
				command, _ := m.send(mux.Hello{Op: mux.OpBegin, CommandID: "copy"})

				hello := mux.Hello{RouteKey: "web", LaneConn: 1, CommandID: row.begunBy}
				further, _ := m.acquireConn(hello)
				further.mu.Lock()
				further.sshRoute = &sshconfig.Chain{Target: new(sshconfig.Config)}
				login := m.startDial(further, &requester{server: m.Server, hello: hello})
				further.mu.Unlock()

				began := time.Now()
				command.Write([]byte{0})
				io.Copy(io.Discard, command)
				if delay := time.Since(began); delay != row.wantDelay {
					t.Errorf("the command ended after %v, want %v", delay, row.wantDelay)
				}
				<-login.done
			})
		})
	}
}

// mortalConn sends nothing once its host has died.
type mortalConn struct {
	net.Conn
	hasDied *atomic.Bool
}

func (c mortalConn) Write(p []byte) (int, error) {
	if c.hasDied.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestScriptFindsMachineUnreachableThatDiedBetweenCommands(t *testing.T) { // R32
	errUnreachable := errors.New("cannot reach box")
	for _, row := range []struct {
		name    string
		hasDied bool
		want    error
	}{
		{"alive", false, nil},
		{"dead", true, errUnreachable},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			var hasDied atomic.Bool
			conn := connToAgent(t, "m_1", func(c net.Conn) net.Conn { return mortalConn{c, &hasDied} })
			s := New(Config{ForScripts: true, Dial: func(context.Context, *sshconfig.Chain, func(string, ...any), io.Writer) (*ssh.Conn, error) {
				return nil, errUnreachable
			}})

			hello := mux.Hello{Op: mux.OpToken, RouteKey: "box", RuntimeDir: "/run"}
			s.conns["box"] = &sharedConn{server: s, routeKey: "box", usedAt: time.Now().Add(-30 * time.Second),
				conn: conn, connDone: conn.Done(), sshRoute: &sshconfig.Chain{Target: new(sshconfig.Config)},
				agentdStates: map[agentdKey]*agentdState{}}
			hasDied.Store(row.hasDied)

			client, other := net.Pipe()
			defer other.Close()
			w, _ := s.acquireConn(hello)
			_, err := (&requester{server: s, hello: hello, conn: client}).connectToAgentd(t.Context(), w)
			if !errors.Is(err, row.want) {
				t.Errorf("got %v, want %v", err, row.want)
			}

			w.closeWithReason("")
			s.wg.Wait()
		})
	}
}
