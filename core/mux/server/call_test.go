package server

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/mux/frontend"
)

// caller stands for the program fleet. The test decides which frames it sends, and when.
type caller struct {
	*net.UnixConn
	t    *testing.T
	pipe *os.File
}

// call sends a command to a server that runs it with run().
func call(t *testing.T, run func(ctx context.Context, c *Call) int) *caller {
	t.Helper()
	return callServer(t, Config{RunCommand: run})
}

// connect starts a server and connects to it.
func connect(t *testing.T, conf Config) net.Conn {
	t.Helper()
	conf.Build = mux.Build{Version: "1", ProgramModTime: 7}
	l, err := net.Listen("unix", filepath.Join(port.SocketDir(t), "s"))
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		New(conf).Serve(ctx, l)
	}()
	t.Cleanup(func() { cancel(); <-ended })

	conn, err := net.Dial("unix", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })

	conn.SetDeadline(time.Now().Add(time.Minute))
	return conn
}

// callServer sends a command to a new server.
func callServer(t *testing.T, conf Config) *caller {
	t.Helper()
	conn := connect(t, conf)
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	defer w.Close()

	c := &caller{conn.(*net.UnixConn), t, r}
	if err := mux.WriteMessage(c, mux.Hello{Op: mux.OpRun, Build: mux.Build{ProgramModTime: 7}}); err != nil {
		t.Fatal(err)
	}

	// Fd makes the pipe blocking. fleet sends a non-blocking one, so that the server can interrupt a write.
	fd := int(w.Fd())
	if err := unix.SetNonblock(fd, true); err != nil {
		t.Fatal(err)
	}

	if _, _, err := c.WriteMsgUnix([]byte{0}, unix.UnixRights(fd), nil); err != nil {
		t.Fatal(err)
	}

	request := strings.Join([]string{"s_abcdefghij", "/dir", "80", "2", "0", "fleet", "exec", "HOME=/home/x"}, "\x00")
	if _, err := c.Write(append([]byte{0, 0, 0, byte(len(request))}, request...)); err != nil {
		t.Fatal(err)
	}

	return c
}

func (c *caller) send(kind byte, n int64, text string) {
	c.t.Helper()
	if _, err := c.Write(append(frontend.AppendFrameHeader(nil, kind, n), text...)); err != nil {
		c.t.Fatal(err)
	}
}

// hears reads one byte from the socket.
func (c *caller) hears(want byte) {
	c.t.Helper()
	b := make([]byte, 1)
	if _, err := io.ReadFull(c, b); err != nil || b[0] != want {
		c.t.Fatalf("%q %v, want %q", b, err, want)
	}
}

// gets reads a frame with output from the pipe.
func (c *caller) gets(kind byte, want string) {
	c.t.Helper()
	c.number(kind, int64(len(want)))
	b := make([]byte, len(want))
	if _, err := io.ReadFull(c.pipe, b); err != nil || string(b) != want {
		c.t.Fatalf("%q %v, want %q", b, err, want)
	}
}

func (c *caller) number(kind byte, want int64) {
	c.t.Helper()
	if k, n, err := frontend.ReadFrameHeader(c.pipe); err != nil || k != kind || n != want {
		c.t.Fatalf("%q %d %v, want %q %d", k, n, err, kind, want)
	}
}

func TestCallWritesOutputInOrder(t *testing.T) {
	large := strings.Repeat("x", maxBufferedOutput+1)
	c := call(t, func(ctx context.Context, c *Call) int {
		if c.Getenv("HOME") != "/home/x" || c.WorkDir != "/dir" || len(c.Args) != 2 {
			t.Errorf("request: got %+v, want the client's HOME, directory and two arguments", c.Request)
		}

		io.WriteString(c.Writer(frontend.Notice), "early")
		if _, err := c.Writer(frontend.Stdout).Write(make([]byte, maxEarlyOutput)); err == nil || c.Begun() {
			t.Error("much output was accepted before Begin")
		}

		if session, _, err := c.BeginSession(ctx, false); err != nil || session != "s_abcdefghij" || !c.Begun() {
			t.Errorf("BeginSession: got session %q, error %v; want the client's session ID and a begun call", session, err)
		}

		out := c.Writer(frontend.Stdout)
		io.WriteString(out, "one ")
		io.WriteString(out, "two")
		io.WriteString(c.Stderr(), "three")
		c.ReportOutputGap(258)
		io.WriteString(out, large)
		return 300
	})

	c.send(frontend.Go, 0, "")
	c.hears(frontend.Begin)
	c.gets(frontend.Notice, "early")
	c.gets(frontend.Stdout, "one two")
	c.gets(frontend.Stderr, "three")
	c.number(frontend.Gap, 258)
	c.gets(frontend.Stdout, large[:maxBufferedOutput])
	c.gets(frontend.Stdout, "x")
	c.number(frontend.Exit, 300)
}

func TestCallWithoutBeginSendsNothing(t *testing.T) {
	c := call(t, func(context.Context, *Call) int { return 5 })
	if b, err := io.ReadAll(c); len(b) > 0 || err != nil && !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("io.ReadAll(c): got %q, error %v; want nothing sent", b, err)
	}
	if b, err := io.ReadAll(c.pipe); len(b) > 0 || err != nil {
		t.Errorf("io.ReadAll(c.pipe): got %q, error %v; want nothing and no error", b, err)
	}
}

func TestMuchOutputOfReadingCommandBegins(t *testing.T) {
	large := strings.Repeat("x", maxEarlyOutput)
	c := call(t, func(ctx context.Context, c *Call) int {
		c.EnableAutoBegin()
		out := c.Writer(frontend.Stdout)
		io.WriteString(out, "first")
		if command.TerminalWidth(out) != 80 || c.Begun() {
			t.Errorf("before any output: got %v, %v; want width 80 and a call that has not begun", command.TerminalWidth(out), c.Begun())
		}

		if _, err := io.WriteString(out, large); err != nil || !c.Begun() {
			t.Errorf("large write: got %v, want no error and a begun call", err)
		}
		if _, _, err := c.BeginSession(ctx, false); err != nil {
			t.Error(err)
		}

		return 0
	})

	c.send(frontend.Go, 0, "")
	c.hears(frontend.Begin)
	c.gets(frontend.Stdout, "first")
	c.gets(frontend.Stdout, large)
	c.number(frontend.Exit, 0)
}

func TestPanicEndsOnlyItsCommand(t *testing.T) {
	c := call(t, func(ctx context.Context, c *Call) int {
		if _, _, err := c.BeginSession(ctx, false); err != nil {
			t.Error(err)
		}
		panic("a fault in a command")
	})
	c.send(frontend.Go, 0, "")
	c.hears(frontend.Begin)
	if b, err := io.ReadAll(c.pipe); len(b) > 0 || err != nil { // there must be no frame with an exit code, so that fleet-host continues the command
		t.Errorf("io.ReadAll(c.pipe): got %q, error %v; want nothing and no error", b, err)
	}
}

func TestPanicIsLogged(t *testing.T) {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	c := callServer(t, Config{PanicLog: log, RunCommand: func(context.Context, *Call) int { panic("a fault in a command") }})
	io.ReadAll(c.pipe) // the server closes the pipe after it has logged the panic
	report, err := os.ReadFile(log.Name())
	if err != nil || !bytes.Contains(report, []byte("a fault in a command")) || !bytes.Contains(report, []byte("call_test.go")) {
		t.Errorf("the log lacks the value or the stack: %v\n%s", err, report)
	}
}

func TestBeginFailsAfterClientDisconnects(t *testing.T) {
	begun := make(chan error, 1)
	c := call(t, func(ctx context.Context, c *Call) int {
		_, _, err := c.BeginSession(ctx, false)
		begun <- err
		return 0
	})
	c.Close()
	if err := <-begun; err == nil {
		t.Error("it was begun")
	}
}

func TestFailedWriteOfClientEndsContext(t *testing.T) {
	c := call(t, func(ctx context.Context, c *Call) int {
		_, sessionCtx, err := c.BeginSession(ctx, false)
		if err != nil {
			t.Error(err)
			return 1
		}

		<-sessionCtx.Done()
		if err := context.Cause(sessionCtx); !errors.Is(err, agentclient.ErrOutputWrite) || !errors.Is(err, syscall.ENOSPC) || ctx.Err() != nil {
			t.Errorf("Cause: got %v, want ErrOutputWrite wrapping ENOSPC, with the parent context alive", err)
		}

		if _, err := io.WriteString(c.Stderr(), "more"); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("io.WriteString: got %v, want syscall.ENOSPC", err)
		}

		io.WriteString(c.Writer(frontend.Notice), "full")
		return 1
	})

	c.send(frontend.Go, 0, "")
	c.hears(frontend.Begin)
	c.send(frontend.WriteFailed, int64(syscall.ENOSPC), "")
	c.gets(frontend.Notice, "full")
	c.number(frontend.Exit, 1)
}

func TestInputIsRequestedWhenItIsRead(t *testing.T) {
	c := call(t, func(ctx context.Context, c *Call) int {
		in := c.Input()
		if _, err := in.Read(make([]byte, 1)); err == nil {
			t.Error("input was read before Begin")
		}

		if _, _, err := c.BeginSession(ctx, true); err != nil {
			t.Error(err)
		}
		if b, err := io.ReadAll(in); err != nil || string(b) != "one two" {
			t.Errorf(`reading input: got %q, error %v; want "one two"`, b, err)
		}
		if _, err := c.Input().Read(make([]byte, 1)); !errors.Is(err, agentclient.ErrDetached) {
			t.Errorf("%v: the loss of the client must not look like the end of the input", err)
		}

		return 0
	})

	c.send(frontend.Go, 0, "")
	c.hears(frontend.BeginRead)
	for _, text := range []string{"one ", "two", ""} {
		c.hears(frontend.Input)
		c.send(frontend.Input, int64(len(text)), text)
	}

	c.hears(frontend.Input)
	c.Close()
}

func TestSignalsReachCommand(t *testing.T) {
	got, begun := make(chan os.Signal, 4), make(chan struct{})
	c := call(t, func(ctx context.Context, c *Call) int {
		if _, _, err := c.BeginSession(ctx, false); err != nil {
			t.Error(err)
		}

		<-begun // the client has sent its signals by now; the server must keep them until Notify is called
		defer c.Notify(got, syscall.SIGTERM)()

		<-ctx.Done()
		if _, err := c.Writer(frontend.Stdout).Write(bytes.Repeat([]byte("x"), maxBufferedOutput+1)); err == nil || errors.Is(err, syscall.EPIPE) {
			t.Errorf("%v: the loss of the client must not look like a closed pipe", err)
		}

		late := make(chan os.Signal, 1)
		defer c.Notify(late, syscall.SIGINT)()

		got <- <-late
		return 0
	})

	c.send(frontend.Go, 0, "")
	c.hears(frontend.Begin)
	c.send(frontend.Signal, int64(syscall.SIGINT), "")
	c.send(frontend.Signal, int64(syscall.SIGTERM), "")
	close(begun)
	if s := <-got; s != syscall.SIGTERM {
		t.Errorf("got %v, want syscall.SIGTERM", s)
	}

	c.Close()
	for range 2 {
		if s := <-got; s != syscall.SIGHUP {
			t.Errorf("got %v, want syscall.SIGHUP", s)
		}
	}
}

func TestInvalidFramesCloseConnection(t *testing.T) {
	for name, send := range map[string]func(*caller){
		"unknown":          func(c *caller) { c.send('?', 0, "") },
		"Go twice":         func(c *caller) { c.send(frontend.Go, 0, ""); c.send(frontend.Go, 0, "") },
		"negative":         func(c *caller) { c.send(frontend.Signal, -1, "") },
		"too much input":   func(c *caller) { c.send(frontend.Input, frontend.MaxInput+1, "") },
		"input not wanted": func(c *caller) { c.send(frontend.Input, 0, ""); c.send(frontend.Input, 0, "") },
	} {
		ended := make(chan struct{})
		c := call(t, func(ctx context.Context, c *Call) int {
			<-ctx.Done()
			close(ended)
			return 0
		})

		send(c)
		select {
		case <-ended:
		case <-time.After(time.Minute):
			t.Errorf("%s: the connection is still open", name)
		}
	}
}
