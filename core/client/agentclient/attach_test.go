package agentclient

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/secret"
)

// agent is a fake agent. For each connection, it calls serve() with the number of the connection
// (from 1) and the request.
type agent struct {
	t     *testing.T
	serve func(n int, nc net.Conn, r *http.Request)
	wg    sync.WaitGroup
	mu    sync.Mutex
	dials int
}

func newAgent(t *testing.T, serve func(n int, nc net.Conn, r *http.Request)) (*agent, *Client) {
	a := &agent{t: t, serve: serve}
	c := New(a)
	t.Cleanup(a.wg.Wait)
	t.Cleanup(c.Close)
	return a, c
}

func (a *agent) Token(context.Context, bool) (secret.Text, error) {
	return secret.FromString("fa_t"), nil
}

func (a *agent) Dial(context.Context) (net.Conn, error) {
	a.mu.Lock()
	a.dials++
	n := a.dials
	a.mu.Unlock()

	near, far := net.Pipe()
	a.wg.Go(func() {
		defer far.Close()
		far.SetDeadline(time.Now().Add(time.Minute))
		sent := bufio.NewReader(far)
		r, err := http.ReadRequest(sent)
		if err == nil {
			if r.ContentLength == 0 {
				early, _ := sent.Peek(sent.Buffered())
				far = &readAheadConn{far, early}
			}
			a.serve(n, far, r)
		}
	})

	return near, nil
}

func (a *agent) connections() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.dials
}

const upgraded = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + wire.UpgradeSession + "\r\n"

// The agent accepts each connection and closes it soon, without any output.
func TestAttachGivesUpOnUselessConnections(t *testing.T) { // R34
	for name, first := range map[string][]byte{"nothing": nil,
		"attached": frame.AppendJSON(nil, frame.Attached, frame.AttachedAnswer{SessionID: "s_1"})} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, c := newAgent(t, func(_ int, nc net.Conn, _ *http.Request) {
					nc.Write([]byte(upgraded + wire.HeaderFirstBytes + ": 0\r\n\r\n"))
					if first != nil {
						frame.NewReader(nc).Next() // read the Attach frame
						nc.Write(first)
					}
				})

				_, _, err := c.Attach(t.Context(), "s_1", 0, Attachment{ReconnectTimeout: time.Second})
				if f := fault.Of(err); f == nil || f.Code != "connection_lost" {
					t.Errorf("err = %v", err)
				}

				if n := a.connections(); n < 2 || n > 20 { // the client waits 50, 100, 200, 400 and 800 ms between its attempts
					t.Errorf("%d connections in a second", n)
				}
			})
		})
	}
}

func TestRunRepeatsRequestWithSameIDAfterLostAnswer(t *testing.T) { // R34
	var id string
	_, c := newAgent(t, func(n int, nc net.Conn, r *http.Request) {
		var req wire.SessionRequest
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil || r.Method != "POST" || id != "" && id != req.ID {
			t.Errorf("request: got Method %s, req %+v, error %v; want a POST with the same ID as before", r.Method, req, err)
		}
		if id = req.ID; n <= 3 { // one of these requests starts the session, but its answer is lost
			return
		}
		nc.Write([]byte(upgraded + wire.HeaderSession + ": " + id + "\r\n" + wire.HeaderFirstBytes + ": 0\r\n\r\n"))
		frame.NewReader(nc).Next()
		nc.Write(frame.AppendJSON(frame.AppendJSON(nil, frame.Attached, frame.AttachedAnswer{SessionID: id}), frame.Exit,
			frame.ExitStatus{Code: 7}))
	})

	got, exit, err := c.RunSession(t.Context(), wire.SessionRequest{Argv: []string{"true"}}, Attachment{})
	if err != nil || got != id || exit == nil || exit.Code != 7 {
		t.Errorf("RunSession: got %q, exit %+v, error %v; want the same ID and exit code 7", got, exit, err)
	}
}

// deadRelay has one connection that was open already. Later, the relay waits for its machine in vain.
type deadRelay struct {
	*agent
	vainWaits int
}

func (r *deadRelay) Dial(ctx context.Context) (net.Conn, error) {
	if r.connections() == 0 {
		return r.agent.Dial(ctx)
	}
	r.vainWaits++
	return nil, fault.New(fault.Unreachable, wire.CodeNotAtDepot, "did not connect")
}

func TestRunWaitsOnceForMachineAtRelay(t *testing.T) { // R50
	synctest.Test(t, func(t *testing.T) {
		silent, _ := newAgent(t, func(int, net.Conn, *http.Request) {})
		relay := &deadRelay{agent: silent}
		c := New(relay)
		defer c.Close()

		id, _, err := c.RunSession(t.Context(), wire.SessionRequest{Argv: []string{"true"}}, Attachment{})
		if id == "" || fault.CodeOf(err) != "connection_lost" || relay.vainWaits != 1 {
			t.Errorf("got the ID %q and %v after %d waits; want an unknown start after one", id, err, relay.vainWaits)
		}
	})
}

func TestRunReturnsNoIDAfterRefusal(t *testing.T) {
	_, c := newAgent(t, func(n int, nc net.Conn, r *http.Request) {
		// If an earlier request had started the session, the agent would return that session. A refusal therefore
		// proves that none did.
		if n > 2 {
			nc.Write([]byte("HTTP/1.1 409 Conflict\r\nContent-Length: 30\r\n\r\n" + `{"error":{"code":"draining"}}` + "\n"))
		}
	})
	id, exit, err := c.RunSession(t.Context(), wire.SessionRequest{Argv: []string{"true"}}, Attachment{})
	if f := fault.Of(err); id != "" || exit != nil || f == nil || f.Code != wire.CodeDraining {
		t.Errorf("RunSession: got %q, exit %+v, error %v; want no ID, no exit and a refusal as draining", id, exit, err)
	}
}

func TestInterruptEndsPreparationOfWorkspace(t *testing.T) {
	signals := make(chan string, 1)
	_, c := newAgent(t, func(_ int, nc net.Conn, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		signals <- "INT"
		nc.Read(make([]byte, 1)) // returns when the client has disconnected
	})
	id, _, err := c.RunSession(t.Context(), wire.SessionRequest{Argv: []string{"true"}, Workspace: "task"}, Attachment{Signals: signals})
	if id == "" || !errors.Is(err, ErrStartUnknown) {
		t.Errorf("RunSession: got %q, error %v; want non-empty id and ErrStartUnknown", id, err)
	}
}

// After a session has ended, the agent no longer reports how much input the session received. The
// client must not treat this as lost input.
func TestClientWithInputGetsExitCodeOfEndedSession(t *testing.T) { // R34
	_, c := newAgent(t, func(n int, nc net.Conn, _ *http.Request) {
		nc.Write([]byte(upgraded + wire.HeaderFirstBytes + ": 0\r\n\r\n"))
		in := frame.NewReader(nc)
		in.Next()
		if n == 1 {
			nc.Write(frame.AppendJSON(nil, frame.Attached, frame.AttachedAnswer{SessionID: "s_1", State: wire.SessionRunning, AcceptsInput: true}))
			in.Next()
			nc.Write(frame.AppendData(frame.AppendOffset(nil, frame.StdinAck, 5), frame.Stdout, 0, []byte("one ")))
			return
		}

		nc.Write(frame.AppendJSON(nil, frame.Attached, frame.AttachedAnswer{SessionID: "s_1", State: wire.SessionExited, EndOffset: 7}))
		nc.Write(frame.AppendJSON(frame.AppendData(nil, frame.Stdout, 4, []byte("two")),
			frame.Exit, frame.ExitStatus{OutputEndOffset: 7, Code: 3}))
	})

	var out bytes.Buffer
	in, typed := io.Pipe()
	defer typed.Close()

	go typed.Write([]byte("input"))
	exit, _, err := c.Attach(t.Context(), "s_1", 0, Attachment{Stdin: in, Stdout: &out})
	if err != nil || exit.Code != 3 || out.String() != "one two" {
		t.Errorf(`Attach: got exit %+v, output %q, error %v; want exit code 3, output "one two" and no error`, exit, &out, err)
	}
}

// An earlier process has read 5 bytes of input. Only 3 of them have reached the session, and the
// other 2 are lost.
func TestRunFailsIfInputOfFormerProcessWasLost(t *testing.T) { // R34
	_, c := newAgent(t, func(_ int, nc net.Conn, _ *http.Request) {
		nc.Write([]byte(upgraded + wire.HeaderFirstBytes + ": 0\r\n\r\n"))
		frame.NewReader(nc).Next()
		nc.Write(frame.AppendJSON(nil, frame.Attached, frame.AttachedAnswer{State: wire.SessionRunning, AcceptsInput: true, StdinOffset: 3}))
	})
	_, _, err := c.RunSession(t.Context(), wire.SessionRequest{}, Attachment{Stdin: new(bytes.Buffer), InheritedInputBytes: 5})
	if f := fault.Of(err); f == nil || f.Code != CodeInputLost {
		t.Errorf("RunSession: got %v, want a fault with code %v", err, CodeInputLost)
	}
}

// An earlier process has read 400,000 bytes of input, and this process has a copy of the last
// 390,000. The first 300,000 bytes have reached the session, and the command has read most of
// these.
func TestRunSendsInputThatFormerProcessDidNotSend(t *testing.T) { // R34
	const read, unsent, received, taken = 400_000, 390_000, 300_000, 299_990
	input := make([]byte, read+5)
	for i := range input {
		input[i] = byte(i % 251)
	}

	var got []byte
	_, c := newAgent(t, func(_ int, nc net.Conn, _ *http.Request) {
		nc.Write([]byte(upgraded + wire.HeaderFirstBytes + ": 0\r\n\r\n"))
		r := frame.NewReader(nc)
		r.Next()
		nc.Write(frame.AppendOffset(frame.AppendJSON(nil, frame.Attached,
			frame.AttachedAnswer{State: wire.SessionRunning, AcceptsInput: true, StdinOffset: received}), frame.StdinAck, taken))

		for {
			kind, p, err := r.Next()
			if err != nil {
				return
			}

			switch kind {
			case frame.Stdin:
				offset, data, err := frame.ParseData(p)
				if err != nil || offset != int64(received+len(got)) {
					t.Errorf("input starts at %d after %d bytes, %v", offset, len(got), err)
				}
				got = append(got, data...)
			case frame.StdinEOF:
				nc.Write(frame.AppendJSON(nil, frame.Exit, frame.ExitStatus{}))
				return
			}
		}
	})

	_, _, err := c.RunSession(t.Context(), wire.SessionRequest{}, Attachment{Stdin: bytes.NewReader(input[read:]), InheritedInputBytes: read, InheritedInputTail: input[read-unsent : read]})
	if err != nil || !bytes.Equal(got, input[received:]) {
		t.Errorf("the session gets %d bytes, want %d, %v", len(got), len(input)-received, err)
	}
}

func TestRunReturnsIDIfSessionMayExist(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := newAgent(t, func(int, net.Conn, *http.Request) {})
		id, _, err := c.RunSession(t.Context(), wire.SessionRequest{Argv: []string{"true"}}, Attachment{QuotedMachineName: "box", ReconnectTimeout: 200 * time.Millisecond})
		if f := fault.Of(err); !wire.IsSessionID(id) || f == nil || f.Code != "connection_lost" || !strings.HasSuffix(f.Hint, "fleet sessions box") {
			t.Errorf("RunSession: got %q, error %v; want a session ID and connection_lost with a hint to list sessions", id, err)
		}
	})
}

func TestAttachBeyondOutputFails(t *testing.T) {
	_, c := newAgent(t, func(_ int, nc net.Conn, _ *http.Request) {
		nc.Write([]byte(upgraded + wire.HeaderFirstBytes + ": 0\r\n\r\n"))
		frame.NewReader(nc).Next()
		nc.Write(frame.AppendJSON(nil, frame.Attached, frame.AttachedAnswer{SessionID: "s_1", EndOffset: 500}))
	})

	_, _, err := c.Attach(t.Context(), "s_1", 1_000_000, Attachment{})
	if f := fault.Of(err); f == nil || f.Code != "output_missing" || f.Hint == "" {
		t.Errorf(`Attach: got %v, want a fault with code "output_missing" and non-empty hint`, err)
	}
	if errors.Is(err, frame.ErrMalformed) {
		t.Errorf("Attach: got %v, want an error other than frame.ErrMalformed", err)
	}
}

// The session host has sent all output and exited, so the client's acknowledgements fail. A slow client must still
// read all output and the exit code. If no exit code was sent, the client closes the connection after readAfterFailureTimeout.
func TestSlowClientReadsOutputAfterSessionHostHasExited(t *testing.T) { // R34
	const total = 3 * frame.MaxData
	b := frame.AppendJSON([]byte(upgraded+"\r\n"), frame.Attached, frame.AttachedAnswer{SessionID: "s_1", EndOffset: total})
	for at := int64(0); at < total; at += frame.MaxData {
		b = frame.AppendData(b, frame.Stdout, at, make([]byte, frame.MaxData))
	}

	whole := frame.AppendJSON(b, frame.Exit, frame.ExitStatus{OutputEndOffset: total})
	for _, sent := range [][]byte{whole, b} {
		synctest.Test(t, func(t *testing.T) {
			c := New(&left{b: sent, closed: make(chan struct{})})
			defer c.Close()
			slow := writes(func([]byte) { time.Sleep(time.Minute) })
			exit, at, err := c.Attach(t.Context(), "s_1", 0, Attachment{Stdout: slow, ReconnectTimeout: -1})
			if at != total || (exit != nil && err == nil) != (len(sent) == len(whole)) {
				t.Errorf("%+v at %d, %v", exit, at, err)
			}
		})
	}
}

type writes func([]byte)

func (w writes) Write(p []byte) (int, error) { w(p); return len(p), nil }

// left is a connection to a session host that has sent b and exited, so acknowledgements fail.
type left struct {
	net.Conn
	b      []byte
	once   sync.Once
	closed chan struct{}
}

func (*left) Token(context.Context, bool) (secret.Text, error) { return secret.FromString("fa_t"), nil }
func (l *left) Dial(context.Context) (net.Conn, error)         { return l, nil }
func (l *left) Close() error                                   { l.once.Do(func() { close(l.closed) }); return nil }

func (l *left) Write(p []byte) (int, error) {
	if bytes.HasPrefix(p, []byte{byte(frame.Ack)}) {
		return 0, syscall.EPIPE
	}
	return len(p), nil
}

func (l *left) Read(p []byte) (int, error) {
	if len(l.b) == 0 {
		<-l.closed
	}
	select {
	case <-l.closed:
		return 0, net.ErrClosed
	default:
	}
	n := copy(p[:min(len(p), 10_000)], l.b)
	l.b = l.b[n:]
	return n, nil
}

// The client must call Flush before it waits for more output, even if it has already received a part of the next
// frame. Once the fake agent has verified this, it closes the connection, and the client reconnects.
func TestOutputIsFlushedBeforeWaiting(t *testing.T) { // R34
	out := &gathering{}
	_, c := newAgent(t, func(n int, nc net.Conn, _ *http.Request) {
		nc.Write([]byte(upgraded + wire.HeaderFirstBytes + ": 0\r\n\r\n"))
		frame.NewReader(nc).Next() // read the Attach frame
		b := frame.AppendJSON(nil, frame.Attached, frame.AttachedAnswer{SessionID: "s_1", EndOffset: 3})
		if n > 1 {
			nc.Write(frame.AppendJSON(b, frame.Exit, frame.ExitStatus{OutputEndOffset: 3}))
			return
		}

		b = frame.AppendData(b, frame.Stdout, 0, []byte("one"))
		nc.Write(append(b, byte(frame.Stdout), 0))
		nc.Write([]byte{0}) // the write returns when the client has read this byte and waits for more
		if got := out.written(); got != "one" {
			t.Errorf("%q was written when the client waited for more", got)
		}
	})

	if _, _, err := c.Attach(t.Context(), "s_1", 0, Attachment{Stdout: out, Flush: out.flush}); err != nil {
		t.Error(err)
	}
	if got := out.written(); got != "one" {
		t.Errorf("%q was written at the end", got)
	}
}

// gathering is a buffered writer. It writes its buffer when Attachment.Flush is called.
type gathering struct {
	mu           sync.Mutex
	waits, wrote []byte
}

func (g *gathering) Write(p []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waits = append(g.waits, p...)
	return len(p), nil
}

func (g *gathering) flush() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.wrote, g.waits = append(g.wrote, g.waits...), nil
	return nil
}

func (g *gathering) written() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return string(g.wrote)
}

func TestFailedWriteIsReportedWithoutPath(t *testing.T) {
	err := outputError(&fs.PathError{Op: "write", Path: "/dev/stdout", Err: syscall.ENOSPC})
	if !errors.Is(err, ErrOutputWrite) || !errors.Is(err, syscall.ENOSPC) || err.Error() != "cannot write output: no space left on device" {
		t.Errorf(`unwritten: got %v, want ErrOutputWrite, syscall.ENOSPC and error "cannot write output: no space left on device"`, err)
	}
}

func TestAttachFrameDoesNotWaitForUpgrade(t *testing.T) {
	_, c := newAgent(t, func(_ int, nc net.Conn, _ *http.Request) {
		if kind, _, err := frame.NewReader(nc).Next(); kind != frame.Attach {
			t.Errorf("got frame %q and error %v, want Attach", kind, err)
		}
		answer := frame.AppendJSON([]byte(upgraded+"\r\n"), frame.Attached, frame.AttachedAnswer{})
		nc.Write(frame.AppendJSON(answer, frame.Exit, frame.ExitStatus{}))
	})
	if _, _, err := c.Attach(t.Context(), "s_1", 0, Attachment{ReconnectTimeout: -1}); err != nil {
		t.Fatal(err)
	}
}
