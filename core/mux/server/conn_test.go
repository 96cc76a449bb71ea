package server

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
)

type dialer func(context.Context, *sshconfig.Chain, func(string, ...any), io.Writer) (*ssh.Conn, error)

// serving starts a server with the given dialer. connect() connects a client to it.
func serving(t *testing.T, dial dialer, wrap func(net.Listener) net.Listener) (s *Server, connect func() net.Conn) {
	t.Helper()
	dir, err := os.MkdirTemp("", "ms")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })

	path := filepath.Join(dir, "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	if wrap != nil {
		l = wrap(l)
	}

	s = New(Config{Dial: dial})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Serve(ctx, l) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})

	return s, func() net.Conn {
		t.Helper()
		c, err := net.Dial("unix", path)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		c.SetDeadline(time.Now().Add(30 * time.Second))
		return c
	}
}

// ask sends a request. If needed is true, it also sends the route after the server has
// asked for it.
func ask(t *testing.T, c net.Conn, needed bool) {
	t.Helper()
	route := &sshconfig.Chain{Target: &sshconfig.Config{HostName: "box", Port: 22, User: "dana"}}
	key, err := mux.RouteKeyOf(route)
	if err != nil {
		t.Fatal(err)
	}

	if err := mux.WriteMessage(c, mux.Hello{Op: mux.OpToken, Host: "box", RouteKey: key, WantsHelperOutput: true}); err != nil {
		t.Fatal(err)
	}
	if !needed {
		return
	}

	var a mux.Answer
	if err := mux.ReadMessage(c, &a); err != nil || !a.NeedsRoute {
		t.Fatalf("ReadMessage: got %+v, error %v; want NeedsRoute = true and no error", a, err)
	}

	if err := mux.WriteMessage(c, route); err != nil {
		t.Fatal(err)
	}
}

// askDeaf sends the same request as ask, but for a client that does not want Answer.HelperOutput.
func askDeaf(t *testing.T, c net.Conn) {
	t.Helper()
	key, err := mux.RouteKeyOf(&sshconfig.Chain{Target: &sshconfig.Config{HostName: "box", Port: 22, User: "dana"}})
	if err != nil {
		t.Fatal(err)
	}
	if err := mux.WriteMessage(c, mux.Hello{Op: mux.OpToken, Host: "box", RouteKey: key}); err != nil {
		t.Fatal(err)
	}
}

func refusal(t *testing.T, c net.Conn) string {
	t.Helper()
	var a mux.Answer
	if err := mux.ReadMessage(c, &a); err != nil || a.Error == nil {
		t.Fatalf("ReadMessage: got %+v, error %v; want Error set and no error", a, err)
	}
	return a.Error.Message
}

func TestCanceledDialIsNotShared(t *testing.T) { // R32
	var dials atomic.Int32
	begun, ended, release := make(chan struct{}), make(chan struct{}), make(chan struct{})
	_, connect := serving(t, func(ctx context.Context, _ *sshconfig.Chain, _ func(string, ...any), _ io.Writer) (*ssh.Conn, error) {
		if dials.Add(1) > 1 {
			return nil, errors.New("the second dial")
		}
		close(begun)
		<-ctx.Done()
		close(ended)
		<-release
		return nil, ctx.Err()
	}, nil)

	first := connect()
	ask(t, first, true)
	<-begun
	first.Close()
	<-ended
	second := connect()
	ask(t, second, false)
	if msg := refusal(t, second); !strings.Contains(msg, "the second dial") {
		t.Errorf(`refusal(second): got %q, want text containing "the second dial"`, msg)
	}

	close(release)
}

// A command can see its connection close before it sees that the server has stopped. Its new login would be abandoned.
func TestStoppedServerBeginsNoLogin(t *testing.T) { // R32
	s := New(Config{Dial: func(context.Context, *sshconfig.Chain, func(string, ...any), io.Writer) (*ssh.Conn, error) {
		t.Error("the stopped server has dialed")
		return nil, errors.New("no host")
	}})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	stopped, stop := context.WithCancel(t.Context())
	stop()
	if err := s.Serve(stopped, l); err != nil {
		t.Fatal(err)
	}

	route := &sshconfig.Chain{Target: &sshconfig.Config{HostName: "box", Port: 22, User: "dana"}}
	key, err := mux.RouteKeyOf(route)
	if err != nil {
		t.Fatal(err)
	}

	call := &Call{server: s, begun: true, outputFrame: make([]byte, frameHeadroom)}
	hello := mux.Hello{Op: mux.OpToken, Host: "box", RouteKey: key}
	if _, _, err := call.Do(t.Context(), hello, func() *sshconfig.Chain { return route }); err == nil {
		t.Error("Do: got no error")
	}
}

// A logout cancels a dial. The waiting client gets the reason.
func TestDroppedDialReturnsReason(t *testing.T) { // R32
	begun := make(chan struct{})
	s, connect := serving(t, func(ctx context.Context, _ *sshconfig.Chain, _ func(string, ...any), _ io.Writer) (*ssh.Conn, error) {
		close(begun)
		<-ctx.Done()
		return nil, ctx.Err()
	}, nil)

	c := connect()
	ask(t, c, true)
	<-begun

	s.mu.Lock()
	conns := s.sortedConns()
	s.mu.Unlock()

	for _, w := range conns {
		w.closeWithReason("the login session at the plane ended")
	}

	if msg := refusal(t, c); !strings.Contains(msg, "the login session at the plane ended") {
		t.Errorf(`refusal(c): got %q, want text containing "the login session at the plane ended"`, msg)
	}
}

// Every client that waits for a dial gets all output of the programs that make the connection.
func TestAllWaitingClientsGetOutputOfDial(t *testing.T) { // R32
	said, second := make(chan struct{}), make(chan struct{})
	s, connect := serving(t, func(_ context.Context, _ *sshconfig.Chain, _ func(string, ...any), output io.Writer) (*ssh.Conn, error) {
		io.WriteString(output, "early ")
		close(said)
		<-second
		io.WriteString(output, "late\n")
		return nil, errors.New("no way")
	}, nil)

	hears := func(c net.Conn) string {
		var text string
		for {
			var a mux.Answer
			if err := mux.ReadMessage(c, &a); err != nil {
				t.Fatal(err)
			}
			if a.Error != nil {
				return text + a.Error.Message
			}
			if a.HelperOutput == nil {
				t.Fatalf("got %+v, want HelperOutput set", a)
			}
			text += string(a.HelperOutput)
		}
	}

	first := connect()
	ask(t, first, true)
	<-said
	late, older := connect(), connect()
	ask(t, late, false)
	askDeaf(t, older)
	for deadline := time.Now().Add(30 * time.Second); waiting(s) < 3; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%d wait", waiting(s))
		}
	}

	close(second)
	if got := hears(late); got != "early late\nno way" {
		t.Errorf(`hears(late): got %q, want "early late\nno way"`, got)
	}

	if got := hears(first); got != "early late\nno way" {
		t.Errorf(`hears(first): got %q, want "early late\nno way"`, got)
	}
	if msg := refusal(t, older); msg != "no way" { // an older fleet does not know Answer.HelperOutput, so it gets only the error
		t.Errorf(`refusal(older): got %q, want "no way"`, msg)
	}
}

// waiting returns how many clients wait for a dial.
func waiting(s *Server) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.conns {
		w.mu.Lock()
		if w.dialing != nil {
			n += w.dialing.waiters
		}
		w.mu.Unlock()
	}
	return n
}

func TestSpeechIsLimited(t *testing.T) {
	s := newDialOutput()
	s.Write(bytes.Repeat([]byte("a"), maxDialOutput))
	_, at, more := s.readFrom(0)
	s.markConnected()
	s.Write([]byte("bc"))
	<-more
	if text, _, _ := s.readFrom(at); string(text) != "bc" || len(s.text) != maxDialOutput {
		t.Errorf("%q of %d", text, len(s.text))
	}

	if text, _, _ := s.readFrom(0); len(text) != maxDialOutput || !bytes.HasSuffix(text, []byte("abc")) {
		t.Errorf("%d bytes", len(text))
	}
	if got := s.outputSinceConnected(); string(got) != "bc" {
		t.Errorf(`outputSinceConnected: got %q, want "bc"`, got)
	}
}

// exhausted fails the first calls of Accept because no file descriptors are left.
type exhausted struct {
	net.Listener
	left atomic.Int32
}

func (l *exhausted) Accept() (net.Conn, error) {
	if l.left.Add(-1) >= 0 {
		return nil, &net.OpError{Op: "accept", Err: os.NewSyscallError("accept4", syscall.EMFILE)}
	}
	return l.Listener.Accept()
}

func TestServerSurvivesLackOfDescriptors(t *testing.T) {
	_, connect := serving(t, nil, func(l net.Listener) net.Listener {
		e := &exhausted{Listener: l}
		e.left.Store(3)
		return e
	})

	c := connect()
	if err := mux.WriteMessage(c, mux.Hello{Op: mux.OpStatus}); err != nil {
		t.Fatal(err)
	}

	var a mux.Answer
	if err := mux.ReadMessage(c, &a); err != nil || a.MuxStatus == nil {
		t.Errorf("ReadMessage: got %+v, error %v; want MuxStatus set and no error", a, err)
	}
}

func TestFullServerClosesOldestUnusedConnection(t *testing.T) {
	s := New(Config{})
	s.limits.conns = 3
	open := func(key string) *sharedConn {
		t.Helper()
		w, err := s.acquireConn(mux.Hello{RouteKey: key})
		if err != nil {
			t.Fatal(err)
		}
		return w
	}

	open("in use")
	open("old").release()
	s.conns["old"].usedAt = time.Now().Add(-time.Minute)
	open("recent").release()
	open("new")
	if got := slices.Sorted(maps.Keys(s.conns)); !slices.Equal(got, []string{"in use", "new", "recent"}) {
		t.Errorf("the server keeps %q", got)
	}

	open("recent")
	if _, err := s.acquireConn(mux.Hello{RouteKey: "more"}); err == nil {
		t.Error("the server closed a connection that is in use")
	}
}
