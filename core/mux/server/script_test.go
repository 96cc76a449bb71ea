package server

import (
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/ssh/sshconfig"
)

// scriptMux is a script's mux with one connection. It needs a synctest bubble.
type scriptMux struct {
	*Server
	t       *testing.T
	clients queuedConns
	conn    *sharedConn
	exited  chan struct{}

	serviceEnded atomic.Bool
}

// closableQueue is a listener whose Close ends Accept.
type closableQueue struct {
	queuedConns
	closeOnce func()
}

func (q closableQueue) Close() error {
	q.closeOnce()
	return nil
}

func startScriptMux(t *testing.T) *scriptMux {
	m := &scriptMux{t: t, clients: make(queuedConns), exited: make(chan struct{})}
	m.Server = New(Config{ScriptLease: NewScriptLease(), IdleTimeout: time.Minute, RemoveSocket: func() bool { return true },
		HasServiceEnded: m.serviceEnded.Load})
	m.conn = &sharedConn{server: m.Server, routeKey: "web", usedAt: time.Now()}
	m.conns["web"] = m.conn

	go func() {
		defer close(m.exited)
		m.Serve(t.Context(), closableQueue{m.clients, sync.OnceFunc(func() { close(m.clients) })})
	}()
	t.Cleanup(func() { <-m.exited })
	return m
}

func (m *scriptMux) send(h mux.Hello) (net.Conn, mux.Answer) {
	near, far := net.Pipe()
	m.t.Cleanup(func() { near.Close() })
	m.clients <- far

	var a mux.Answer
	if err := mux.WriteMessage(near, h); err != nil {
		m.t.Fatal(err)
	}
	if err := mux.ReadMessage(near, &a); err != nil {
		m.t.Fatal(err)
	}
	return near, a
}

// begin starts a command that uses the connection, and runs until end() is called.
func (m *scriptMux) begin(id string) (end func() error, isAdmitted bool) {
	conn, a := m.send(mux.Hello{Op: mux.OpBegin, CommandID: id})
	m.ScriptLease.recordUse(id, m.conn)
	return conn.Close, !a.Superseded
}

func (m *scriptMux) runsAfter(d time.Duration) bool {
	synctest.Sleep(d)
	select {
	case <-m.exited:
		return false
	default:
		return true
	}
}

func (m *scriptMux) hasConnection() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.conns["web"] == m.conn
}

func TestScriptMuxExitsAfterIdleMinute(t *testing.T) { // R32
	synctest.Test(t, func(t *testing.T) {
		m := startScriptMux(t)
		end, _ := m.begin("slow")
		if !m.runsAfter(5*time.Minute) || !m.hasConnection() {
			t.Fatal("a running command lost its idle connection")
		}

		end()
		if !m.runsAfter(time.Minute - 2*tickInterval) {
			t.Error("the mux exited within a minute")
		}
		if m.runsAfter(4 * tickInterval) {
			t.Error("the mux still runs after an idle minute")
		}
	})
}

func TestScriptMuxExitsSoonAfterItsService(t *testing.T) { // R32
	synctest.Test(t, func(t *testing.T) {
		m := startScriptMux(t)
		end, _ := m.begin("last")
		m.serviceEnded.Store(true)
		end()

		if !m.runsAfter(0) {
			t.Error("the mux did not wait for the service's next ExecStart line")
		}
		if m.runsAfter(tickInterval) {
			t.Error("the mux keeps its service active")
		}
	})
}

func TestExpiredScriptMuxAdmitsNoCommandAndCutsNone(t *testing.T) { // R32
	for _, row := range []struct {
		name   string
		happen func(m *scriptMux, key string)
		admits bool
	}{
		{"nine minutes", func(*scriptMux, string) { time.Sleep(9 * time.Minute) }, true},
		{"status", func(m *scriptMux, _ string) { m.send(mux.Hello{Op: mux.OpStatus}) }, true},
		{"ten minutes", func(*scriptMux, string) { time.Sleep(10 * time.Minute) }, false},
		{"stop", func(m *scriptMux, _ string) { m.send(mux.Hello{Op: mux.OpStop}) }, false},
		{"logout", func(m *scriptMux, _ string) { m.send(mux.Hello{Op: mux.OpForget}) }, false},
		{"end of the service", func(m *scriptMux, _ string) { m.serviceEnded.Store(true); m.runsAfter(tickInterval) }, false},
		{"removed key", func(_ *scriptMux, key string) { os.Remove(key) }, false},
		{"another job's key", func(_ *scriptMux, key string) { os.WriteFile(key, []byte("another"), 0o600) }, false},
		{"new certificate", func(_ *scriptMux, key string) { os.WriteFile(key+"-cert.pub", nil, 0o600) }, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			key := filepath.Join(t.TempDir(), "key")
			if err := os.WriteFile(key, []byte("key"), 0o600); err != nil {
				t.Fatal(err)
			}

			synctest.Test(t, func(t *testing.T) {
				m := startScriptMux(t)
				endFirst, _ := m.begin("first")
				m.ScriptLease.watchKeyFiles(&sshconfig.Chain{Target: &sshconfig.Config{IdentityFiles: []string{key}}})
				row.happen(m, key)

				endSecond, isAdmitted := m.begin("second")
				endSecond()
				if isAdmitted != row.admits {
					t.Errorf("a new command is admitted: %t", isAdmitted)
				}
				if !m.runsAfter(time.Hour) || !m.hasConnection() {
					t.Error("the first command was cut")
				}

				endFirst()
				if m.runsAfter(0) {
					t.Error("the expired mux outlives its last command")
				}
			})
		})
	}
}
