package server

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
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

// lossyLink delays what the host sends while a test holds "stall", and drops it once the host has died.
type lossyLink struct {
	net.Conn
	hasDied *atomic.Bool
	stall   *sync.Mutex
}

func (c lossyLink) Write(p []byte) (int, error) {
	c.stall.Lock()
	defer c.stall.Unlock()

	if c.hasDied.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestScriptTestsSilentConnectionBeforeUsingIt(t *testing.T) { // R32
	errUnreachable := errors.New("cannot reach box")
	for _, row := range []struct {
		name            string
		otherClients    int
		hasDied, isSlow bool
		want            error
	}{
		{name: "alive"},
		{name: "dead", hasDied: true, want: errUnreachable},
		{name: "alive and in use", otherClients: 1},
		{name: "slow and in use", otherClients: 1, isSlow: true},
		{name: "dead and in use", otherClients: 1, hasDied: true, want: errUnreachable},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			link := lossyLink{hasDied: new(atomic.Bool), stall: new(sync.Mutex)}
			conn := connToAgent(t, "m_1", func(c net.Conn) net.Conn {
				link.Conn = c
				return link
			})

			link.hasDied.Store(row.hasDied)
			if row.isSlow {
				link.stall.Lock()
			}

			// A second login shows that the mux has given up on a prompt response.
			onSecondLogin := sync.OnceFunc(func() {
				if row.isSlow {
					link.stall.Unlock()
				} else if row.hasDied {
					conn.Close() // as the keepalive would
				}
			})
			s := New(Config{ScriptLease: NewScriptLease(), Dial: func(context.Context, *sshconfig.Chain, func(string, ...any), io.Writer) (*ssh.Conn, error) {
				onSecondLogin()
				return nil, errUnreachable
			}})
			s.silenceBeforeTest = 0

			hello := mux.Hello{Op: mux.OpToken, RouteKey: "box", RuntimeDir: "/run"}
			s.conns["box"] = &sharedConn{server: s, routeKey: "box", clientCount: row.otherClients,
				conn: conn, connDone: conn.Done(), sshRoute: &sshconfig.Chain{Target: new(sshconfig.Config)},
				agentdStates: map[agentdKey]*agentdState{}}

			client, other := net.Pipe()
			defer other.Close()
			w, _ := s.acquireConn(hello)
			agent, err := (&requester{server: s, hello: hello, conn: client}).connectToAgentd(t.Context(), w)
			if !errors.Is(err, row.want) {
				t.Errorf("got %v, want %v", err, row.want)
			}
			if err == nil && agent.conn != conn {
				t.Error("a working connection was replaced")
			}

			w.closeWithReason("")
			s.wg.Wait()
		})
	}
}
