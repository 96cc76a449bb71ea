package shim

import (
	"net"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire/frame"
)

const (
	askCursor = "\x1b[6n"
	shiftF3   = "\x1b[1;2R"
)

type replyingWindow struct {
	x       *standInTest
	request frame.AttachRequest
	nc      net.Conn
	sent    int64
}

func (x *standInTest) openTerminal(name string) *replyingWindow {
	time.Sleep(time.Second)
	request := frame.AttachRequest{InputWriterID: name, ClientID: name, OutputToTerminal: true, Rows: 24, Cols: 80}
	return &replyingWindow{x: x, request: request, nc: x.window(request)}
}

func (w *replyingWindow) reconnect(from int64) {
	time.Sleep(time.Second)
	w.request.IsReconnect = true
	w.request.FromOffset = from
	w.nc = w.x.window(w.request)
}

// sends checks what the program immediately receives of some input.
func (w *replyingWindow) sends(input, want string) {
	w.x.t.Helper()
	time.Sleep(time.Millisecond)
	w.nc.Write(frame.AppendData(nil, frame.Stdin, w.sent, []byte(input)))
	w.sent += int64(len(input))
	w.x.expect("input from "+w.request.InputWriterID, want)
}

func TestEachQueryGetsOneReply(t *testing.T) { // R34
	for query, reply := range map[string]string{
		askCursor:              "\x1b[2;2R",
		"\x1b[c":               "\x1b[?64;1;2c",
		"\x1b[>c":              "\x1b[>41;379;0c",
		"\x1b[?12$p":           "\x1b[?12;2$y",
		"\x1b[?4m":             "\x1b[>4;2m",
		"\x1b[?u":              "\x1b[?1u",
		"\x1b[18t":             "\x1b[8;24;80t",
		"\x1b[?1;1S":           "\x1b[?1;0;256S",
		"\x1b[>q":              "\x1bP>|XTerm(379)\x1b\\",
		"\x1b]11;?\a":          "\x1b]11;rgb:0000/0000/0000\a",
		"\x1b]4;1;?\x1b\\":     "\x1b]4;1;rgb:cd/00/00\x1b\\",
		"\x1b]52;c;?\a":        "\x1b]52;c;aGk=\a",
		"\x1bP$q q\x1b\\":      "\x1bP1$r2 q\x1b\\",
		"\x1bP+q436f\x1b\\":    "\x1bP1+r436f=323536\x1b\\",
		"\x1b_Gi=1,a=q;\x1b\\": "\x1b_Gi=1;OK\x1b\\",
	} {
		withStandIn(t, false, func(x *standInTest) {
			desktop := x.openTerminal("desktop")
			laptop := x.openTerminal("laptop")
			for cut := 3; cut <= len(reply); cut++ {
				x.print(x.t, query)
				desktop.sends(reply[:cut], "")
				desktop.sends(reply[cut:], "")
				laptop.sends(reply, reply)
			}
			desktop.sends(reply, reply) // it owes nothing
		})
	}
}

func TestWhichWindowAnswers(t *testing.T) { // R34
	for name, test := range map[string]func(x *standInTest, desktop, laptop *replyingWindow){
		"the one that typed": func(x *standInTest, desktop, laptop *replyingWindow) {
			desktop.sends("a", "a")
			laptop.sends("\x1b[<35;1;1M", "\x1b[<35;1;1M")
			x.print(x.t, askCursor)
			laptop.sends(shiftF3, "")
			desktop.sends(shiftF3, shiftF3)
		},
		"keys pass while a reply is owed": func(x *standInTest, desktop, _ *replyingWindow) {
			x.print(x.t, askCursor+"\x1b]11;?\a")
			for _, key := range []string{"\x1b", "\x1b[", "\x1b]", "\x1b[1;5A", "\x1bOR"} {
				desktop.sends(key, key)
			}
			desktop.sends("a\x1b[3;1Rb"+shiftF3, "ab"+shiftF3)
		},
		"not a script": func(x *standInTest, _, laptop *replyingWindow) {
			time.Sleep(time.Second)
			x.window(frame.AttachRequest{OutputToTerminal: true})
			x.print(x.t, askCursor)
			laptop.sends(shiftF3, shiftF3)
		},
		"not one that sleeps": func(x *standInTest, desktop, _ *replyingWindow) {
			time.Sleep(awayAfter)
			desktop.sends("", "")
			x.print(x.t, askCursor)
			desktop.sends(shiftF3, shiftF3)
		},
		"a reconnect changes nothing": func(x *standInTest, desktop, _ *replyingWindow) {
			x.print(x.t, askCursor)
			desktop.reconnect(int64(len(askCursor)))
			x.print(x.t, askCursor)
			desktop.sends(shiftF3+shiftF3, "")
		},
		"another one, if it stalls": func(x *standInTest, desktop, laptop *replyingWindow) {
			x.print(x.t, "\x1b[?u"+askCursor+askCursor)
			desktop.sends("\x1b[2;2R\x1b[3;1R", "")
			time.Sleep(replyTimeout)
			x.expect("after the wait", "\x1b[2;2R\x1b[3;1R")
			x.print(x.t, askCursor)
			desktop.sends(shiftF3, shiftF3)
			laptop.sends("\x1b[?1u"+shiftF3+shiftF3+shiftF3, "")
		},
		"another one, if it misses the query": func(x *standInTest, desktop, laptop *replyingWindow) {
			x.print(x.t, askCursor)
			laptop.reconnect(0)
			desktop.sends(shiftF3, "")
			time.Sleep(replyTimeout)
			x.expect("after the wait", shiftF3)
		},
		"no other, if it ignores an optional query": func(x *standInTest, desktop, laptop *replyingWindow) {
			x.print(x.t, "\x1b[?u"+askCursor)
			desktop.sends("\x1b[?1u"+shiftF3, "")
			laptop.sends(shiftF3, shiftF3)
			time.Sleep(replyTimeout)
			x.expect("after the wait", "")
		},
		"a query within a transcript is not owed": func(x *standInTest, desktop, _ *replyingWindow) {
			x.print(x.t, askCursor)
			c := &conn{session: x.session, inputWriter: x.input.writers["desktop"], attachRequest: frame.AttachRequest{WantTranscript: true}}
			c.sendState.lock = make(chan struct{}, 1)
			c.appendTranscript(nil, 0, 1)
			desktop.sends(shiftF3, shiftF3)
		},
		"a missed query is not owed": func(x *standInTest, desktop, _ *replyingWindow) {
			x.print(x.t, askCursor)
			desktop.reconnect(0)
			desktop.sends(shiftF3, shiftF3)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withStandIn(t, false, func(x *standInTest) { test(x, x.openTerminal("desktop"), x.openTerminal("laptop")) })
		})
	}
}
