package shim_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
)

// waitTimeout limits every wait. It is much longer than these tests need.
const waitTimeout = time.Minute

// sessionHost is a running agentd-shim with one session.
type sessionHost struct {
	t     *testing.T
	cfg   shim.Config
	ready *bufio.Reader // what the process writes to descriptor 3
	cmd   *exec.Cmd
}

func startSession(t *testing.T, change func(*shim.Config), argv ...string) *sessionHost {
	t.Helper()
	dir, err := os.MkdirTemp("", "fs") // a short path, because the length of a socket path is limited
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if panicked, _ := os.ReadFile(dir + "/" + shim.StderrFile); len(panicked) > 0 {
			t.Errorf("os.ReadFile: got %s, want nothing", panicked)
		}
		os.RemoveAll(dir)
	})

	h := &sessionHost{t: t, cfg: shim.Config{
		ID:         "s_1",
		SessionDir: dir,
		Socket:     dir + "/s",
		Token:      "fx_t",
		Argv:       argv,
		Cwd:        "/",
		Env:        []string{"PATH=" + os.Getenv("PATH"), "TERM=dumb"},
	}}

	if change != nil {
		change(&h.cfg)
	}

	in, inW, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}

	ready, readyW, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}

	h.cmd = exec.Command(filepath.Join(programs.Dir(t, "agentd-shim"), "agentd-shim"))
	h.cmd.Stdin, h.cmd.ExtraFiles = in, []*os.File{readyW}
	if err := h.cmd.Start(); err != nil {
		t.Fatal(err)
	}

	in.Close()
	readyW.Close()
	t.Cleanup(func() {
		inW.Close()
		h.cmd.Process.Kill()
		h.cmd.Wait()
		ready.Close()
	})

	b, err := json.Marshal(h.cfg)
	if err == nil {
		_, err = inW.Write(append(b, '\n'))
	}
	if err != nil {
		t.Fatal(err)
	}

	ready.SetReadDeadline(time.Now().Add(waitTimeout))
	h.ready = bufio.NewReader(ready)
	if c, err := h.ready.ReadByte(); err != nil || c != '+' {
		t.Fatalf("the session host reports %q, %v", c, err)
	}

	return h
}

// waitUntilIdle waits until the session host has finished its session.
func (h *sessionHost) waitUntilIdle() {
	h.t.Helper()
	if c, err := h.ready.ReadByte(); err != nil && !errors.Is(err, io.EOF) || err == nil && c != shim.IdleMessage {
		h.t.Fatalf("the session host does not finish its session: %q, %v", c, err)
	}
}

func (h *sessionHost) dial() net.Conn {
	h.t.Helper()
	nc, err := net.Dial("unix", h.cfg.Socket)
	if err != nil {
		h.t.Fatal(err)
	}
	nc.SetDeadline(time.Now().Add(waitTimeout))
	if _, err := nc.Write(frame.Append(nil, frame.Hello, []byte(h.cfg.Token))); err != nil {
		h.t.Fatal(err)
	}
	return nc
}

// ask sends one short request.
func (h *sessionHost) ask(t frame.Type, payload string) (frame.Type, []byte) {
	h.t.Helper()
	nc := h.dial()
	defer nc.Close()
	if _, err := nc.Write(frame.Append(nil, t, []byte(payload))); err != nil {
		h.t.Fatal(err)
	}
	got, p, err := frame.NewReader(nc).Next()
	if err != nil {
		h.t.Fatalf("%c is answered with %v", t, err)
	}
	return got, bytes.Clone(p)
}

func (h *sessionHost) clients() int {
	h.t.Helper()
	t, p := h.ask(frame.Query, "")
	var info frame.InfoAnswer
	if t != frame.Info || frame.ParseJSON(p, &info) != nil {
		h.t.Fatalf("response: got %c, %s; want a valid info frame", t, p)
	}
	return info.Clients
}

type client struct {
	net.Conn
	*frame.Reader
}

// attach attaches a new client and returns the first frame of the session host's answer.
func (h *sessionHost) attach(req frame.AttachRequest) (client, frame.Type, []byte) {
	h.t.Helper()
	nc := h.dial()
	if _, err := nc.Write(frame.AppendJSON(nil, frame.Attach, req)); err != nil {
		h.t.Fatal(err)
	}
	c := client{nc, frame.NewReader(nc)}
	t, p, err := c.Next()
	if err != nil {
		h.t.Fatal(err)
	}
	return c, t, p
}

func (h *sessionHost) attached(req frame.AttachRequest) client {
	h.t.Helper()
	c, t, p := h.attach(req)
	if t != frame.Attached {
		h.t.Fatalf("attach(req): got %c, %s; want an attached frame", t, p)
	}
	return c
}

// follow reads and acknowledges all output until the session ends.
func (c client) follow() (out []byte, exit frame.ExitStatus, err error) {
	for {
		kind, p, err := c.Next()
		if err != nil {
			return out, exit, fmt.Errorf("after %d bytes: %w", len(out), err)
		}

		switch kind {
		case frame.Stdout, frame.Stderr:
			at, data, err := frame.ParseData(p)
			if err == nil && at != int64(len(out)) {
				err = fmt.Errorf("output at %d after %d bytes", at, len(out))
			}
			if err != nil {
				return out, exit, err
			}
			out = append(out, data...)
			c.Write(frame.AppendOffset(nil, frame.Ack, int64(len(out)))) // ignore the error: the session host may have disconnected
		case frame.Exit:
			return out, exit, frame.ParseJSON(p, &exit)
		case frame.Error, frame.Lost:
			return out, exit, fmt.Errorf("%c %s", kind, p)
		}
	}
}

func (c client) followed(t *testing.T) ([]byte, frame.ExitStatus) {
	t.Helper()
	out, exit, err := c.follow()
	if err != nil {
		t.Fatal(err)
	}
	return out, exit
}

func (h *sessionHost) waitFor(what string, is func() bool) {
	h.t.Helper()
	for deadline := time.Now().Add(waitTimeout); !is(); {
		if time.Now().After(deadline) {
			h.t.Fatalf("timeout while waiting until %s", what)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// If the session writes no output, no failed write shows that a client has disconnected. The
// session host must notice it anyway.
func TestQuietSessionNoticesThatClientsLeft(t *testing.T) { // R34
	h := startSession(t, nil, "sleep", "1000")
	for range 150 {
		h.attached(frame.AttachRequest{FromOffset: -1}).Close()
	}

	h.waitFor("no client is left", func() bool { return h.clients() == 0 })
	last := h.attached(frame.AttachRequest{}) // before the signal, because an ended session waits for no new client
	if kind, p := h.ask(frame.Signal, "TERM"); kind != frame.Done {
		t.Fatalf(`ask(frame.Signal, "TERM"): got kind %c, %s; want kind frame.Done`, kind, p)
	}

	if _, exit := last.followed(t); exit.Signal != "TERM" || exit.Code != 143 {
		t.Errorf(`followed: got exit %+v, want exit.Signal = "TERM" and exit code 143`, exit)
	}
	h.waitUntilIdle()
}

// An uninstall removes the session's directory but leaves its command running. The session must still end normally.
// It must not write to a new directory at the same path, which could belong to another account.
func TestSessionEndsAfterDirectoryIsRemoved(t *testing.T) {
	h := startSession(t, func(c *shim.Config) { c.HasStdin, c.OutputLimitBytes = true, 1 }, "sh", "-c", "read x; head -c 4000000 /dev/zero; exit 3")
	c := h.attached(frame.AttachRequest{InputWriterID: "w"})
	defer c.Close()

	if err := errors.Join(os.RemoveAll(h.cfg.SessionDir), os.MkdirAll(h.cfg.SessionDir+"/"+shim.SpoolDir, 0o700)); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Write(frame.AppendOffset(nil, frame.StdinEOF, 0)); err != nil {
		t.Fatal(err)
	}

	for {
		kind, p, err := c.Next()
		if err != nil {
			t.Fatal(err)
		}
		var exit frame.ExitStatus
		if kind == frame.Exit {
			if err := frame.ParseJSON(p, &exit); err != nil || exit.Code != 3 || exit.OutputEndOffset != 4_000_000 {
				t.Errorf("ParseJSON: got exit %+v, error %v; want exit code 3, exit.OutputEndOffset = 4_000_000 and no error", exit, err)
			}
			break
		}
	}

	h.waitUntilIdle()
	if err := errors.Join(os.Remove(h.cfg.SessionDir+"/"+shim.SpoolDir), os.Remove(h.cfg.SessionDir)); err != nil {
		t.Errorf("the session has written to the new directory: %v", err)
	}
}

// The test simulates a full disk: the exit record says how much output the command wrote, but the spool is empty.
func TestReplayReportsOutputLostToFullDisk(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(dir+"/"+shim.SpoolDir, 0o700); err != nil {
		t.Fatal(err)
	}

	record, err := json.Marshal(shim.Exit{EndOffset: 100, LostBytes: 100, Code: 4})
	if err == nil {
		err = os.WriteFile(dir+"/"+shim.ExitFile, record, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}

	near, far := net.Pipe()
	defer near.Close()

	go func() {
		defer far.Close()
		shim.Replay(far, frame.NewReader(far), "s_1", dir)
	}()

	if _, err := near.Write(frame.AppendJSON(nil, frame.Attach, frame.AttachRequest{FromOffset: 40})); err != nil {
		t.Fatal(err)
	}

	c := client{near, frame.NewReader(near)}
	if kind, p, err := c.Next(); err != nil || kind != frame.Attached || !strings.Contains(string(p), `"end":100`) {
		t.Errorf("Next: got kind %c, %s, error %v; want an attached frame that ends at 100", kind, p, err)
	}

	if kind, p, err := c.Next(); err != nil || kind != frame.Lost || !bytes.Equal(p, frame.AppendLostRange(nil, 40, 100)[5:]) {
		t.Errorf("Next: got kind %c, %x, error %v; want a frame that reports bytes 40 to 100 as lost", kind, p, err)
	}
	if kind, p, err := c.Next(); err != nil || kind != frame.Exit || !strings.Contains(string(p), `"code":4`) {
		t.Errorf("Next: got kind %c, %s, error %v; want an exit frame with code 4", kind, p, err)
	}
}

func TestSessionWithTooManyClientsCanBeSignalled(t *testing.T) {
	h := startSession(t, nil, "sleep", "1000")
	var all []client
	for range 64 {
		all = append(all, h.attached(frame.AttachRequest{FromOffset: -1}))
	}

	c, kind, p := h.attach(frame.AttachRequest{FromOffset: -1})
	c.Close()
	if kind != frame.Error || !strings.Contains(string(p), wire.CodeBusy) || !strings.Contains(string(p), "limit 64") {
		t.Fatalf("one client too many: got kind %c, %s; want a busy error that names the limit of 64", kind, p)
	}

	if n := h.clients(); n != 64 {
		t.Errorf("%d clients", n)
	}
	if kind, p := h.ask(frame.Signal, "KILL"); kind != frame.Done {
		t.Fatalf(`ask(frame.Signal, "KILL"): got kind %c, %s; want kind frame.Done`, kind, p)
	}

	for _, c := range all {
		if _, exit := c.followed(t); exit.Signal != "KILL" {
			t.Fatalf(`followed: got exit %+v, want exit.Signal = "KILL"`, exit)
		}
		c.Close()
	}
}

// The session host cannot detect that the client's old connection is dead. It must close that connection when the
// same client reconnects, or the connection would block the command until a timeout.
func TestReconnectedClientReplacesDeadConnection(t *testing.T) { // R34
	const total = 4_000_000
	h := startSession(t, func(c *shim.Config) { c.OutputLimitBytes = 1 << 20 }, "head", "-c", strconv.Itoa(total), "/dev/zero")
	dead := h.attached(frame.AttachRequest{ClientID: "one"}) // this client reads and acknowledges nothing
	defer dead.Close()

	other := h.attached(frame.AttachRequest{ClientID: "two"})
	type followed struct {
		n   int
		err error
	}

	done := make(chan followed, 1)
	go func() { // the client with the other name stays connected
		out, _, err := other.follow()
		done <- followed{len(out), err}
	}()

	out, exit := h.attached(frame.AttachRequest{ClientID: "one"}).followed(t)
	if len(out) != total || exit.Code != 0 || exit.OutputEndOffset != total {
		t.Errorf("%d bytes, %+v", len(out), exit)
	}

	if f := <-done; f.n != total || f.err != nil {
		t.Errorf("the other client got %d bytes: %v", f.n, f.err)
	}
	if _, err := io.Copy(io.Discard, dead); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the dead connection is still open")
	}
}

// The session must end with its shell, even if a background job keeps the terminal open.
func TestBackgroundJobDoesNotKeepSessionOpen(t *testing.T) {
	h := startSession(t, func(c *shim.Config) { c.PTY, c.HasStdin = &wire.PTY{Term: "dumb", Rows: 24, Cols: 80}, true },
		"sh", "-c", `trap "" HUP; read x; sleep 1000 & echo "job $!."; exit 3`)
	c := h.attached(frame.AttachRequest{InputWriterID: "w", ClientID: "w"})
	if _, err := c.Write(frame.AppendOffset(nil, frame.StdinEOF, 0)); err != nil {
		t.Fatal(err)
	}

	out, exit := c.followed(t)
	if exit.Code != 3 {
		t.Errorf("followed: got exit %+v, want exit code 3", exit)
	}

	var job int
	if _, err := fmt.Sscanf(string(out), "job %d.", &job); err != nil {
		t.Fatalf("unexpected error: output: %s", out)
	}
	defer syscall.Kill(job, syscall.SIGKILL)

	h.waitUntilIdle()
	if err := syscall.Kill(job, 0); err != nil {
		t.Errorf("the job was killed too: %v", err)
	}

	if e, err := shim.ReadExit(h.cfg.SessionDir); err != nil || e.Code != 3 || e.EndOffset != int64(len(out)) {
		t.Errorf("ReadExit: got %+v, error %v; want code 3 at the end of the output", e, err)
	}
}

func TestResizeReachesTerminal(t *testing.T) {
	h := startSession(t, func(c *shim.Config) { c.PTY, c.HasStdin = &wire.PTY{Term: "dumb", Rows: 24, Cols: 80}, true },
		"sh", "-c", `trap 'stty size; exit' WINCH; stty size; while :; do sleep 0.05; done`)
	c := h.attached(frame.AttachRequest{InputWriterID: "w"})
	defer c.Close()

	resized := false
	var out []byte
	for {
		kind, p, err := c.Next()
		if err != nil {
			t.Fatal(err)
		}
		if kind == frame.Exit {
			break
		}
		if kind == frame.Stdout {
			out = append(out, p[8:]...)
		}

		if !resized && bytes.Contains(out, []byte("24 80")) {
			resized = true
			if _, err := c.Write(frame.AppendResize(nil, 40, 132)); err != nil {
				t.Fatal(err)
			}
		}
	}

	if !bytes.Contains(out, []byte("40 132")) {
		t.Errorf("terminal size: got %q, want 40 132", out)
	}
}

// Replay must report the error, because a client that gets no answer keeps reconnecting.
func TestReplayReportsUnreadableSpool(t *testing.T) {
	near, far := net.Pipe()
	defer near.Close()

	go func() { // this goroutine ends when the connection is closed
		shim.Replay(far, frame.NewReader(far), "s_1", t.TempDir())
		far.Close()
	}()

	near.SetDeadline(time.Now().Add(waitTimeout))
	if _, err := near.Write(frame.AppendJSON(nil, frame.Attach, frame.AttachRequest{})); err != nil {
		t.Fatal(err)
	}

	kind, p, err := frame.NewReader(near).Next()
	if err != nil || kind != frame.Error || !strings.Contains(string(p), "cannot read the session's stored output") {
		t.Fatalf("Next: got kind %c, %s, error %v; want an error frame about unreadable output", kind, p, err)
	}
}

func TestChildrenCanCleanUpAfterTimeLimit(t *testing.T) {
	// The session host sends SIGTERM after a second. A child that has not set its trap by then dies at once and
	// prints nothing, so the test also accepts empty output.
	child := `trap 'while kill -0 $PPID; do sleep 0.01; done; echo cleaned; exit' TERM; printf "began "; sleep 1000 & wait`
	h := startSession(t, func(c *shim.Config) { c.TimeoutS = 1 }, "sh", "-c", `sh -c "$0" 2>/dev/null; exit 0`, child)

	// The session can end before a client attaches, so the test reads the stored output.
	h.waitUntilIdle()
	near, far := net.Pipe()
	defer near.Close()

	go func() { // this goroutine ends when the connection is closed
		defer far.Close()
		shim.Replay(far, frame.NewReader(far), h.cfg.ID, h.cfg.SessionDir)
	}()

	near.SetDeadline(time.Now().Add(waitTimeout))
	if _, err := near.Write(frame.AppendJSON(nil, frame.Attach, frame.AttachRequest{})); err != nil {
		t.Fatal(err)
	}

	out, exit := client{near, frame.NewReader(near)}.followed(t)
	if got := string(out); got != "began cleaned\n" && got != "cleaned\n" && got != "" || exit.Signal != "TERM" {
		t.Errorf("got %q, %+v", out, exit)
	}
}
