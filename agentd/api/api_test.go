package api

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/account"
	"fleet.example/fleet/agentd/logfile"
	"fleet.example/fleet/agentd/session"
	"fleet.example/fleet/agentd/token"
	"fleet.example/fleet/agentd/watch"
	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/protocol/wire"
)

type fakeAgent struct{ stopped string }

func (*fakeAgent) Identity() wire.Identity                                         { return wire.Identity{Schema: wire.SchemaIdentity} }
func (*fakeAgent) Status() wire.AgentStatus                                        { return wire.AgentStatus{Schema: wire.SchemaAgent} }
func (a *fakeAgent) Stop(reason string) error                                      { a.stopped = reason; return nil }
func (*fakeAgent) Start() error                                                    { return nil }
func (*fakeAgent) Restart() error                                                  { return nil }
func (*fakeAgent) StartUpdateTrial(string, time.Duration) error                    { return nil }
func (*fakeAgent) SetDraining(bool) error                                          { return nil }
func (*fakeAgent) Draining() bool                                                  { return false }
func (*fakeAgent) HealthCheckResults() wire.HealthChecks                           { return wire.HealthChecks{} }
func (*fakeAgent) RunProbes(context.Context) error                                 { return nil }
func (*fakeAgent) VerifyReachable(context.Context, wire.ReachabilityRequest) error { return nil }
func (*fakeAgent) PreventOrderStart(string, time.Time) error                       { return nil }
func (*fakeAgent) ClaimOrdersNow(context.Context, string) string                   { return "" }
func (*fakeAgent) ReloadKeepingConnection()                                        {}
func (*fakeAgent) ReloadCredentialsAndProxy()                                      {}

func newTestServer(t testing.TB) (*Server, *fakeAgent) {
	a := &fakeAgent{}
	dir := t.TempDir()
	return &Server{Agent: a, Tokens: &token.Set{}, Watches: &watch.Set{}, LogFile: logfile.Open(filepath.Join(dir, "log")), Logger: hclog.NewNullLogger(),
		Sessions: &session.Manager{SessionsDir: filepath.Join(dir, "sessions"), RuntimeDir: dir, ShimPath: "/nonexistent", Getenv: func(string) string { return "" },
			Account: account.Account{Home: "/"}, MachineID: func() string { return "" }, Log: hclog.NewNullLogger()}}, a
}

func TestEveryAgentRouteNeedsToken(t *testing.T) { // R31
	s, a := newTestServer(t)
	h := s.AgentSocketServer().Handler
	want := ""
	for _, rt := range append(agentRoutes, route{"GET", "/nothing", fullToken, nil}, route{"PATCH", "/v1/status", fullToken, nil}) {
		for _, auth := range []string{"", "Bearer", "Bearer ", "Bearer fa_x", "Basic x"} {
			r := httptest.NewRequest(rt.method, strings.ReplaceAll(rt.path, "{id}", "s_aaaaaaaaaa"), nil)
			if auth != "" {
				r.Header.Set("Authorization", auth)
			}

			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			got := w.Body.String()
			if want == "" {
				want = got
			}
			if w.Code != http.StatusUnauthorized || got != want {
				t.Errorf("%s %s with %q: %d %s", rt.method, rt.path, auth, w.Code, got)
			}
		}
	}

	if a.stopped != "" {
		t.Fatal("an unauthenticated request stopped the agent")
	}
}

func TestListenRefusesUnsafePaths(t *testing.T) { // R31
	dir, err := os.MkdirTemp("", "ap")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	open, private := filepath.Join(dir, "open"), filepath.Join(dir, "private")
	os.Mkdir(open, 0o755)
	os.Chmod(open, 0o755)
	os.Mkdir(private, 0o700)
	os.Symlink(private, filepath.Join(dir, "link"))
	os.WriteFile(filepath.Join(private, "file"), nil, 0o600)

	for name, path := range map[string]string{
		"a directory with mode 0755": filepath.Join(open, "s"), "a symbolic link": filepath.Join(dir, "link", "s"),
		"a file in the way": filepath.Join(private, "file"), "a path that is too long": filepath.Join(private, strings.Repeat("x", 104)),
	} {
		if l, err := Listen(path, nil); err == nil {
			l.Close()
			t.Errorf("Listen accepted %s", name)
		}
	}

	for range 2 { // the second call replaces the first socket
		l, err := Listen(filepath.Join(private, "s"), nil)
		if err != nil {
			t.Fatal(err)
		}
		l.rawListener.(*net.UnixListener).SetUnlinkOnClose(false)
		l.Close()
	}
}

func FuzzSessionRequest(f *testing.F) {
	s, _ := newTestServer(f)
	f.Add(`{"argv":["true"],"env":{"A":"b"},"pty":{"term":"x","rows":1,"cols":2}}`)
	f.Fuzz(func(t *testing.T, body string) {
		r := httptest.NewRequest("POST", wire.PathSessions, strings.NewReader(body))
		w := httptest.NewRecorder()
		if err := s.createSession(w, r); err != nil {
			writeError(w, err)
		}

		var e wire.Error
		// No session host exists, so nothing can be started, and every request must be refused with
		// an error.
		if w.Code < 400 || json.Unmarshal(w.Body.Bytes(), &e) != nil || e.Error.Code == "" {
			t.Fatalf("got status %d, body %s; want an error status with a JSON error code", w.Code, w.Body)
		}

		if entries, _ := os.ReadDir(s.Sessions.SessionsDir); len(entries) > 0 {
			t.Fatal("a session that did not start left a directory")
		}
	})
}

func TestCloseEndsAcceptOfFullListener(t *testing.T) { // R29
	dir, err := os.MkdirTemp("", "ap")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	path := filepath.Join(dir, "s")
	l, err := Listen(path, nil)
	if err != nil {
		t.Fatal(err)
	}

	ended := make(chan struct{})
	const most = maxConns + overflowConns
	full := make(chan struct{}, most)

	go func() {
		defer close(ended)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			defer c.Close()
			full <- struct{}{}
		}
	}()

	for range most {
		c, err := net.Dial("unix", path)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		<-full
	}

	c, err := net.Dial("unix", path) // the listener accepts this connection, but has no slot for it
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	l.Close()
	select {
	case <-ended:
	case <-time.After(time.Minute):
		t.Error("Accept still waits after the listener was closed")
	}
}

// brokenWrites is a connection whose other end has stopped reading. Only empty writes succeed.
type brokenWrites struct{ net.Conn }

func (brokenWrites) Write(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	return 0, syscall.EPIPE
}

// When an SSH channel closes, sshd stops reading from the socket before it delivers the client's last frames.
func TestLastFramesAreRelayedAfterFailedWrite(t *testing.T) {
	for _, row := range []struct{ name, answer, output, lastFrames string }{
		{name: "the answer fails", answer: "attached", lastFrames: "leaving"},
		{name: "later output fails", output: "y", lastFrames: "leaving"},
		{name: "the client is silent", output: "y"},
	} {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, nearClient := net.Pipe()
				defer client.Close()
				shim, nearShim := net.Pipe()
				go proxySession(brokenWrites{nearClient}, nearShim, []byte(row.answer))
				if row.output != "" {
					io.WriteString(shim, row.output)
				}
				synctest.Wait()

				if row.lastFrames != "" {
					go func() {
						io.WriteString(client, row.lastFrames)
						client.Close()
					}()
				}
				if got, _ := io.ReadAll(shim); string(got) != row.lastFrames { // returns only once the relay has ended
					t.Errorf("the session host got %q, want %q", got, row.lastFrames)
				}
			})
		})
	}
}

// The session host closes its side while the client still sends acknowledgements. If an
// acknowledgement arrives at a closed TCP connection, TCP can discard output that the client has
// not received yet. The client must still receive all output.
func TestRelayedOutputReachesClientThatStillAcknowledges(t *testing.T) { // R34
	dir := port.SocketDir(t)
	pair := func(network, addr string) (near, far net.Conn) {
		l, err := net.Listen(network, addr)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()

		if near, err = net.Dial(network, l.Addr().String()); err != nil {
			t.Fatal(err)
		}
		if far, err = l.Accept(); err != nil {
			t.Fatal(err)
		}

		near.SetDeadline(time.Now().Add(time.Minute))
		t.Cleanup(func() { near.Close(); far.Close() })
		return near, far
	}

	client, nearClient := pair("tcp", "127.0.0.1:0")
	shim, nearShim := pair("unix", dir+"/s")
	client.(*net.TCPConn).SetReadBuffer(32 << 10) // most of the output stays in the agent's buffer
	relayed := make(chan struct{})
	go func() {
		defer close(relayed)
		proxySession(nearClient, nearShim, []byte("x"))
	}()

	const total = 128 << 10
	if _, err := shim.Write(make([]byte, total-1)); err != nil {
		t.Fatal(err)
	}

	shim.(*net.UnixConn).CloseWrite()
	io.Copy(io.Discard, shim) // returns when the relay has read everything
	got := 0
	for b := make([]byte, 16<<10); ; {
		client.Write([]byte("ack"))
		n, err := client.Read(b)
		got += n
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatalf("after %d bytes of %d: %v", got, total, err)
		}
	}

	if got != total {
		t.Errorf("%d bytes of %d", got, total)
	}

	client.Close()
	<-relayed
}
