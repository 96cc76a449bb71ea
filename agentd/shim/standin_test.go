package shim

import (
	"cmp"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/text/ansi"
)

// standInTest is a terminal session whose program records its input.
type standInTest struct {
	t *testing.T
	*session

	recording sync.Mutex
	received  strings.Builder
}

func (x *standInTest) Write(p []byte) (int, error) {
	x.recording.Lock()
	defer x.recording.Unlock()
	return x.received.Write(p)
}

func (x *standInTest) Close() error { return nil }

func (x *standInTest) expect(when, want string) {
	x.t.Helper()
	synctest.Wait()
	x.recording.Lock()
	defer x.recording.Unlock()
	if got := x.received.String(); got != want {
		x.t.Errorf("%s: the program received %q, want %q", when, got, want)
	}
	x.received.Reset()
}

// window attaches a user's terminal, which answers nothing and sends no heartbeat.
func (x *standInTest) window(request frame.AttachRequest) net.Conn {
	request.InputWriterID = cmp.Or(request.InputWriterID, "user")
	request.ConfirmsReceipt = true
	nc, _ := x.attachWith(x.t, request)
	go io.Copy(io.Discard, nc)
	x.t.Cleanup(func() { nc.Close() })
	synctest.Wait()
	return nc
}

func withStandIn(t *testing.T, startsAttached bool, test func(x *standInTest)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		x := &standInTest{t: t, session: newLimitedTestSession(t, dir)}
		x.cfg.SessionDir = dir
		x.cfg.StartsAttached = startsAttached
		x.input = newInput(x, true)
		x.adoptTerminal(newTerminal(nil, windowSize{rows: 24, cols: 80}))
		go x.input.run()

		go x.injectRepliesLoop()
		defer x.input.close()
		defer func() {
			x.mu.Lock()
			defer x.mu.Unlock()
			x.exit = new(frame.ExitStatus)
			close(x.exited)
		}()

		test(x)
	})
}

func TestFocusFollowsUser(t *testing.T) {
	withStandIn(t, false, func(x *standInTest) {
		x.window(frame.AttachRequest{}).Close()
		x.expect("without focus reports", "")
		x.print(x.t, "\x1b[?2004;1004h")
		x.expect("after enabling reports while detached", ansi.FocusOut)
		script := x.window(frame.AttachRequest{FromOffset: -1})
		script.Close()
		x.expect("after a script attached", "")

		nc := x.window(frame.AttachRequest{})
		x.expect("after attaching", ansi.FocusIn)
		time.Sleep(awayAfter)
		x.expect("after the laptop went to sleep", ansi.FocusOut)
		nc.Write(frame.AppendOffset(nil, frame.Ack, 0))
		x.expect("after it woke", ansi.FocusIn)
		nc.Write(frame.AppendData(nil, frame.Stdin, 0, []byte(ansi.FocusOut)))
		x.expect("after the user switched windows", ansi.FocusOut)
		nc.Close()
		x.expect("after the connection dropped", ansi.FocusOut)
		x.window(frame.AttachRequest{IsReconnect: true})
		x.expect("after a background window reconnected", ansi.FocusOut)
	})
}

func TestQueriesAreAnsweredOnce(t *testing.T) {
	withStandIn(t, true, func(x *standInTest) {
		x.print(x.t, "\x1b[c\x1b[?1004h\x1b[?1004l")
		nc := x.window(frame.AttachRequest{})
		x.print(x.t, "\x1b[6n")
		x.expect("while the first client connects and is attached", "")
		nc.Close()
		synctest.Wait()
		x.print(x.t, "one\r\nab\x1b[6n\x1b7\x1b[999;999H\x1b[6")
		x.print(x.t, "n\x1b8\x1b[0c\x1b[>c\x1b[5n\x1b[?u")
		x.expect("while detached", "\x1b[2;3R\x1b[24;80R\x1b[?1;2c\x1b[>0;0;0c\x1b[0n")

		nc = x.window(frame.AttachRequest{})
		time.Sleep(awayAfter + time.Second)
		x.print(x.t, "\x1b[c")
		x.expect("while the laptop sleeps", "\x1b[?1;2c")
		if _, err := nc.Write(frame.AppendOffset(nil, frame.Ack, 0)); err == nil {
			x.t.Error("want a closed connection, or the waking terminal would answer again")
		}
	})
}

func TestReattachResizesOnlyIfTranscriptMayFallShort(t *testing.T) {
	for name, c := range map[string]struct {
		output  string
		request frame.AttachRequest
		want    bool
	}{
		"less -X":         {"line\r\n:", frame.AttachRequest{}, false},
		"full screen":     {"\x1b[?1049h", frame.AttachRequest{}, true},
		"only new output": {"line\r\n:", frame.AttachRequest{FromOffset: -1}, true},
	} {
		withStandIn(t, false, func(x *standInTest) {
			x.print(x.t, c.output)
			c.request.TailOnly = true
			c.request.RequestRedraw = true
			c.request.WantTranscript = true
			x.window(c.request)
			if x.terminal.shrunkForRedraw != c.want {
				x.t.Errorf("%s: resized: %t, want %t", name, x.terminal.shrunkForRedraw, c.want)
			}
		})
	}
}

func TestShortSessionStartsAtTopOfWindow(t *testing.T) {
	withStandIn(t, false, func(x *standInTest) {
		x.print(x.t, "Push?\r\n> ")
		nc, r := x.attachWith(x.t, frame.AttachRequest{TailOnly: true, WantTranscript: true, Rows: 24, Cols: 80})
		defer nc.Close()

		window := ansi.NewScreen(24, 80)
		window.FeedOutput([]byte("local text\r\n$ fleet attach box\r\n"))
		for kind, payload, err := r.Next(); err == nil && kind != frame.Skip; kind, payload, err = r.Next() {
			if kind == frame.Transcript {
				window.FeedOutput(payload)
			}
		}

		window.FeedOutput([]byte("y\x1b[HPull?"))
		if got, want := string(window.PlainText()), "local text\n$ fleet attach box\nPull?\n> y\n"; got != want {
			x.t.Errorf("the window shows %q, want %q", got, want)
		}
	})
}
