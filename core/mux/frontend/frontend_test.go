package frontend

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/protocol/wire/sessionid"
)

var words = []string{"fleet", "exec", "box", "--env", "A=b", "--", "echo", "--rejoin", "a b"}

// id is the fixed session ID that served() puts into its results in place of the random one.
const id = "s_abcdefghij"

// host is a fake the mux that serves one command.
type host struct {
	t *testing.T
	*net.UnixConn
	pipe *os.File
	req  *Request
}

func newHost(t *testing.T, c *net.UnixConn) *host {
	text := func() string {
		head := make([]byte, 4)
		if _, err := io.ReadFull(c, head); err != nil {
			t.Error(err)
		}
		b := make([]byte, int(head[2])<<8|int(head[3]))
		if _, err := io.ReadFull(c, b); err != nil {
			t.Error(err)
		}
		return string(b)
	}

	if got, want := text(), `{"op":"run","build":{"program":7}}`; got != want {
		t.Errorf("%s, want %s", got, want)
	}

	oob := make([]byte, 64)
	_, n, _, _, err := c.ReadMsgUnix(make([]byte, 1), oob)
	if err != nil {
		t.Fatal(err)
	}

	messages, err := syscall.ParseSocketControlMessage(oob[:n])
	if err != nil || len(messages) != 1 {
		t.Fatalf("ParseSocketControlMessage: got messages %v, error %v; want 1 entry in messages and no error", messages, err)
	}

	fds, err := syscall.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 1 {
		t.Fatalf("ParseUnixRights(&messages[0]): got fds %v, error %v; want 1 entry in fds and no error", fds, err)
	}

	req, err := ParseRequest(text())
	if err != nil {
		t.Fatal(err)
	}

	return &host{t, c, os.NewFile(uintptr(fds[0]), "pipe"), req}
}

func (h *host) say(b byte) {
	if _, err := h.Write([]byte{b}); err != nil {
		h.t.Error(err)
	}
}

// send sends a frame and the output that follows it.
func (h *host) send(kind byte, text string) {
	if _, err := h.pipe.Write(append(AppendFrameHeader(nil, kind, int64(len(text))), text...)); err != nil {
		h.t.Error(err)
	}
}

func (h *host) number(kind byte, n int64) {
	if _, err := h.pipe.Write(AppendFrameHeader(nil, kind, n)); err != nil {
		h.t.Error(err)
	}
}

func (h *host) expect(kind byte, n int64) {
	if k, got, err := ReadFrameHeader(h); err != nil || k != kind || got != n {
		h.t.Errorf("%q %d %v, want %q %d", k, got, err, kind, n)
	}
}

// client has the result of a command.
type client struct {
	exit        int
	done        bool
	hostArgs    []string
	out, errOut string
}

// served runs a command through a fake the mux.
func served(t *testing.T, serve func(h *host), change ...func(*muxRun)) (c client) {
	t.Helper()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(port.SocketDir(t), "s"), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	ended := make(chan struct{})
	go func() {
		defer close(ended)
		conn, err := l.AcceptUnix()
		if err != nil {
			return
		}
		defer conn.Close()
		h := newHost(t, conn)
		defer h.pipe.Close()
		serve(h)
	}()

	socket, err := dial(l.Addr().String())
	if err == nil {
		// This timeout is long enough never to expire. The test for timeouts sets a shorter one.
		err = setTimeout(int(socket), syscall.SO_RCVTIMEO, time.Minute)
	}
	if err != nil {
		t.Fatal(err)
	}

	var files [2]*os.File
	for i := range files {
		if files[i], err = os.Create(filepath.Join(t.TempDir(), "out")); err != nil {
			t.Fatal(err)
		}
		defer files[i].Close()
	}

	a := &muxRun{socket: socket, args: words, stdin: files[0], stdout: files[0], stderr: files[1], raiseMaxProcs: func() {}}
	for _, f := range change {
		f(a)
	}

	c.exit, c.done, c.hostArgs = a.run(7)
	syscall.Close(int(socket))
	<-ended
	for i := range c.hostArgs {
		c.hostArgs[i] = strings.Replace(c.hostArgs[i], a.sessionID+"@", id+"@", 1)
	}

	text := func(f *os.File) string {
		b, err := os.ReadFile(f.Name())
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}

	c.out, c.errOut = text(files[0]), text(files[1])
	return c
}

// rejoined returns the command line with which fleet-host continues the command.
func rejoined(state string) []string {
	return []string{"fleet", "exec", "box", "--env", "A=b", "--rejoin", id + "@" + state + ":0", "--", "echo", "--rejoin", "a b"}
}

func TestOutputAndExitCodeArrive(t *testing.T) {
	large := strings.Repeat("x", 3*spliceThreshold+1)
	c := served(t, func(h *host) {
		if r := h.req; !sessionid.IsValid(r.SessionID) || !cmp.Equal(r.Args, words) || r.Getenv("HOME") != os.Getenv("HOME") || r.TerminalWidth != 0 {
			t.Errorf("request: got %+v, want a session ID, the client's arguments and HOME, and width 0", r)
		}
		h.expect(Go, 0)
		h.say(Begin)
		h.send(Stdout, "one")
		h.send(Stderr, "two")
		h.send(Notice, "three")
		h.send(Stdout, large)
		h.number(Exit, 41)
	})
	if c.exit != 41 || !c.done || c.out != "one"+large || c.errOut != "twothree" {
		t.Errorf("%d, %v, %d bytes, %q", c.exit, c.done, len(c.out), c.errOut)
	}
}

func TestCommandWithoutBeginGoesToFleetFront(t *testing.T) {
	for name, serve := range map[string]func(*host){
		"declined":                  func(h *host) { h.expect(Go, 0) },
		"closed before Go was read": func(*host) {},
		"an older fleet-host":       func(h *host) { h.expect(Go, 0); h.Write([]byte("\x00\x00\x00\x02{}")) },
	} {
		if c := served(t, serve); c.exit != 0 || c.done || !cmp.Equal(c.hostArgs, words) || c.out+c.errOut != "" {
			t.Errorf("%s: served(serve): got %+v, want a silent handover with the same arguments", name, c)
		}
	}
}

// The command may or may not have started. fleet-host then joins the session if it exists, and otherwise starts it
// with the same ID.
func TestCommandThatMayHaveStartedIsRejoined(t *testing.T) {
	c := served(t, func(h *host) { io.Copy(io.Discard, h) }, func(a *muxRun) { setTimeout(int(a.socket), syscall.SO_RCVTIMEO, time.Millisecond) })
	if c.done || !cmp.Equal(c.hostArgs, rejoined("0:0:0")) {
		t.Errorf("silent: %+v", c)
	}
	if c := served(t, func(h *host) { h.expect(Go, 0); h.say('?') }); c.done || !cmp.Equal(c.hostArgs, rejoined("0:0:0")) {
		t.Errorf("garbled: %+v", c)
	}
}

func TestCommandIsRejoinedOnItsMachineWhateverNameMeansNow(t *testing.T) { // R56
	c := served(t, func(h *host) {
		h.expect(Go, 0)
		h.say(Begin)
		h.send(Machine, "m_old")
	})
	if want := id + "@0:0:0:0/m_old"; c.done || !slices.Contains(c.hostArgs, want) {
		t.Errorf("got %+v, want to rejoin %s", c, want)
	}
}

func TestIdleInputStaysPassedOnAfterRejoin(t *testing.T) {
	ends, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	idle := os.NewFile(uintptr(ends[0]), "idle")
	defer idle.Close()
	defer syscall.Close(ends[1])

	c := served(t, func(h *host) {
		if got := h.req.ClientStreams() & (StdinIdle | StdinPending); got != StdinIdle {
			t.Errorf("got stream flags %b, want an idle input", got)
		}
		h.expect(Go, 0)
		h.say(Begin)
	}, func(a *muxRun) { a.stdin = idle })
	if c.done || !slices.Contains(c.hostArgs, "--"+RejoinIdleFlag) {
		t.Errorf("got %+v, want to rejoin with an idle input", c)
	}
}

func TestCommandIsRejoinedAtLastWrittenByte(t *testing.T) {
	for name, c := range map[string]struct {
		serve func(*host)
		at    string
	}{
		"at once": {func(*host) {}, "0:0:0"},
		"later": {func(h *host) {
			h.send(Stdout, "12345")
			h.send(Notice, "not the session's")
			h.send(Stderr, "67")
		}, "7:0:0"},
		"after a gap": {func(h *host) {
			h.number(Gap, 1<<32)
			h.send(Stdout, "1")
		}, "4294967297:0:0"},
		"in a frame":             {func(h *host) { h.pipe.Write([]byte{Stdout, 0, 0, 0}) }, "0:0:0"},
		"in the output":          {func(h *host) { h.pipe.Write(append(AppendFrameHeader(nil, Stdout, 9), "12"...)) }, "2:0:0"},
		"in much output":         {func(h *host) { h.pipe.Write(append(AppendFrameHeader(nil, Stdout, 1<<40), "123"...)) }, "3:0:0"},
		"after an unknown frame": {func(h *host) { h.number('?', 0) }, "0:0:0"},
	} {
		got := served(t, func(h *host) {
			h.expect(Go, 0)
			h.say(Begin)
			c.serve(h)
		})
		if got.done || !cmp.Equal(got.hostArgs, rejoined(c.at)) {
			t.Errorf("%s: served: got got.done %v, got.hostArgs %q; want a rejoin at the last written byte", name, got.done, got.hostArgs)
		}
	}
}

func TestReadingCommandRunsAgainOnlyWithoutOutput(t *testing.T) {
	ls := func(a *muxRun) { a.args = []string{"fleet", "ls"} }
	begun := func(text string) func(*host) {
		return func(h *host) {
			h.expect(Go, 0)
			h.say(Begin)
			h.send(Stdout, text)
		}
	}

	if c := served(t, begun(""), ls); c.done || !cmp.Equal(c.hostArgs, []string{"fleet", "ls"}) {
		t.Errorf("served: got %+v, want a handover to fleet ls", c)
	}
	if c := served(t, begun("NAME"), ls); !c.done || c.exit != 1 || !strings.Contains(c.errOut, "before the output was complete") {
		t.Errorf(`served: got %+v, want c.done = true, exit 1 and c.errOut containing "before the output was complete"`, c)
	}
}

// fleet reads standard input only when the mux asks for it. If the mux ends, fleet tells fleet-host how many
// bytes it has already read.
func TestInputIsReadOnlyOnRequest(t *testing.T) {
	runtimeDir := t.TempDir()
	t.Setenv("XDG_RUNTIME_DIR", runtimeDir)
	if err := errors.Join(os.Chmod(runtimeDir, 0o700), os.Mkdir(runtimeDir+"/fleet", 0o700)); err != nil {
		t.Fatal(err)
	}

	in, err := os.CreateTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()

	if _, err := in.WriteString("input"); err != nil {
		t.Fatal(err)
	}

	position := func() int64 {
		n, err := in.Seek(0, io.SeekCurrent)
		if err != nil {
			t.Error(err)
		}
		return n
	}

	in.Seek(0, io.SeekStart)
	c := served(t, func(h *host) {
		h.expect(Go, 0)
		h.say(BeginRead)
		if n := position(); n != 0 {
			t.Errorf("%d bytes were read before fleet-host asked for them", n)
		}

		h.say(Input)
		h.expect(Input, 5)
		text := make([]byte, 5)
		if _, err := io.ReadFull(h, text); err != nil || string(text) != "input" {
			t.Errorf(`io.ReadFull(h, text): got text %q, error %v; want text "input" and no error`, text, err)
		}

		h.say(Input)
		h.expect(Input, 0)
	}, func(a *muxRun) { a.stdin = in })

	state, file, _ := strings.Cut(strings.Join(c.hostArgs, " "), "0:0:5:")
	fd, err := strconv.Atoi(strings.Fields(file)[0])
	if c.done || err != nil || !strings.HasSuffix(state, "@") {
		t.Fatalf(`served: got c.done %v, c.hostArgs %q; want c.done = false, no error and state ending in "@"`, c.done, c.hostArgs)
	}

	// fleet-host gets a file with the input, so that it can send the part that the session has not received.
	kept := os.NewFile(uintptr(fd), "kept")
	defer kept.Close()

	if b, err := io.ReadAll(io.NewSectionReader(kept, 0, 100)); err != nil || string(b) != "input" {
		t.Errorf("fleet-host gets the input %q, %v", b, err)
	}
	if flags, _, _ := syscall.Syscall(syscall.SYS_FCNTL, uintptr(fd), syscall.F_GETFD, 0); flags != 0 {
		t.Error("the file is closed when fleet-host starts")
	}
}

func TestFleetFrontReportsFailedWrite(t *testing.T) {
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer full.Close()

	closed, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}

	closed.Close()
	defer w.Close()

	ls := []string{"fleet", "ls"}
	for name, x := range map[string]struct {
		to       *os.File
		args     []string
		no       syscall.Errno
		exit     int
		hostArgs []string
		errOut   string
	}{
		"exec, full disk":     {full, words, syscall.ENOSPC, 255, nil, "fleet: cannot write output: no space left on device\n"},
		"exec, closed pipe":   {w, words, syscall.EPIPE, 141, nil, ""},
		"a list, full disk":   {full, ls, syscall.ENOSPC, 0, ls, ""},
		"a list, closed pipe": {w, ls, syscall.EPIPE, 0, ls, ""},
	} {
		c := served(t, func(h *host) {
			h.expect(Go, 0)
			h.say(Begin)
			h.send(Stdout, "lost")
			h.expect(WriteFailed, int64(x.no))
			h.send(Stdout, strings.Repeat("x", spliceThreshold))
			h.number(Exit, 0)
		}, func(a *muxRun) {
			a.stdout, a.args = x.to, x.args
		})
		if c.exit != x.exit || c.done != (x.hostArgs == nil) || !cmp.Equal(c.hostArgs, x.hostArgs) || c.errOut != x.errOut {
			t.Errorf("%s: served: got %+v, want the exit, handover and stderr of this case", name, c)
		}
	}
}

// timeout(1) sends its signal to the process and then to its process group, so fleet gets the
// signal twice.
func TestSignalFromTimeoutCountsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ends, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
		if err != nil {
			t.Fatal(err)
		}

		a, far := muxRun{socket: rawFD(ends[0])}, rawFD(ends[1])
		defer syscall.Close(ends[1])

		signals := make(chan os.Signal, 2)
		signals <- syscall.SIGTERM
		signals <- syscall.SIGTERM
		close(signals)
		a.forwardSignals(signals)
		syscall.Close(ends[0])
		if got, err := io.ReadAll(far); err != nil || !bytes.Equal(got, AppendFrameHeader(nil, Signal, 15)) {
			t.Errorf("frames: got %q, error %v; want a single SIGTERM", got, err)
		}
	})
}

func TestSignalBeforeBeginEndsProcess(t *testing.T) {
	if os.Getenv("QUICK_TEST_SIGNALLED") != "" {
		served(t, func(h *host) {
			h.expect(Go, 0)
			syscall.Kill(os.Getpid(), syscall.SIGTERM)
			h.expect(Signal, 15)
		})
		select {} // wait for SIGTERM, which this process sends to itself again
	}

	out, err := signalled(t).CombinedOutput()
	ended, ok := errors.AsType[*exec.ExitError](err)
	if !ok || ended.Sys().(syscall.WaitStatus).Signal() != syscall.SIGTERM {
		t.Errorf("process: got error %v, output %s; want it killed by SIGTERM", err, out)
	}
}

// signalled returns a command that runs only this test, in its own process.
func signalled(t *testing.T) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=1m")
	cmd.Env = append(os.Environ(), "QUICK_TEST_SIGNALLED=1", "TMPDIR="+port.SocketDir(t)) // a killed process cannot clean up
	return cmd
}

// The mux may have ended before it forwarded the last signal, so fleet-host sends that signal again.
func TestLastSignalIsRepeatedAfterRejoin(t *testing.T) {
	if os.Getenv("QUICK_TEST_SIGNALLED") == "" { // use another process, because the signal would also reach the commands of other tests
		if out, err := signalled(t).CombinedOutput(); err != nil {
			t.Errorf("signalled failed: %v, output %s", err, out)
		}
		return
	}

	for name, c := range map[string]struct {
		after func(*host)
		at    string
	}{
		"at once":     {func(*host) {}, "0:15:0"},
		"long before": {func(h *host) { h.send(Stdout, "1") }, "1:0:0"},
	} {
		got := served(t, func(h *host) {
			h.expect(Go, 0)
			h.say(Begin)
			syscall.Kill(os.Getpid(), syscall.SIGTERM)
			h.expect(Signal, 15)
			c.after(h)
		})
		if got.done || !cmp.Equal(got.hostArgs, rejoined(c.at)) {
			t.Errorf("%s: served: got got.done %v, got.hostArgs %q; want a rejoin at the last written byte", name, got.done, got.hostArgs)
		}
	}
}

func TestOnlyExecIsRejoined(t *testing.T) {
	for _, line := range []string{"fleet", "fleet ls", "fleet cp -- a box:b", "fleet exec"} {
		a := muxRun{args: strings.Fields(line)}
		if got := a.rejoinArgs(); !cmp.Equal(got, a.args) {
			t.Errorf("rejoinArgs: got %q, want the arguments of this case", got)
		}
	}
}
func FuzzParseRequest(f *testing.F) {
	f.Add(string(Request{SessionID: id, WorkDir: "/", Args: words, TerminalWidth: 80, Environ: []string{"A=b", "HOME=/x"}}.encode()[4:]))
	f.Add(id + "\x00/\x000\x00-1\x000")
	f.Fuzz(func(t *testing.T, text string) {
		r, err := ParseRequest(text)
		if err != nil {
			return
		}
		again, err := ParseRequest(string(r.encode()[4:]))
		if err != nil || !cmp.Equal(r, again) {
			t.Errorf("ParseRequest: got %+v, again %+v, error %v; want the same request after a round trip", r, again, err)
		}
		r.Getenv("HOME")
	})
}

func FuzzReadFrame(f *testing.F) {
	f.Add(AppendFrameHeader(nil, Stdout, 6))
	f.Add([]byte{Exit, 0xff, 0, 0, 0, 0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		kind, n, err := ReadFrameHeader(bytes.NewReader(b))
		if err == nil && (n < 0 || !bytes.HasPrefix(b, AppendFrameHeader(nil, kind, n))) {
			t.Errorf("ReadFrameHeader: got kind %q, %d; want an error or a frame that encodes to the input", kind, n)
		}
	})
}
