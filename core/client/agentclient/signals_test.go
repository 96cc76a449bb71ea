package agentclient

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
)

func TestSignalIsRepeatedUntilConfirmed(t *testing.T) { // R34
	synctest.Test(t, func(t *testing.T) {
		signals := make(chan string, 1)
		var got []string
		_, c := newAgent(t, func(n int, nc net.Conn, _ *http.Request) {
			nc.Write([]byte(upgraded + "\r\n"))
			in := frame.NewReader(nc)
			in.Next()
			nc.Write(frame.AppendJSON(nil, frame.Attached, frame.AttachedAnswer{}))
			if name := map[int]string{1: "TERM", 3: "INT"}[n]; name != "" {
				signals <- name
			}

			_, name, _ := in.Next()
			got = append(got, string(name))
			switch kind, _, _ := in.Next(); {
			case n == 2 && kind == frame.Ping:
				nc.Write(frame.Append(nil, frame.Pong, nil))
			case n == 3:
				nc.Write(frame.AppendJSON(nil, frame.Exit, frame.ExitStatus{}))
			}
		})

		_, _, err := c.Attach(t.Context(), "s_1", 0, Attachment{Signals: signals})
		if err != nil || !slices.Equal(got, []string{"TERM", "TERM", "INT"}) {
			t.Errorf(`Attach: got %q, error %v; want ["TERM" "TERM" "INT"] and no error`, got, err)
		}
	})
}

func TestSilentAgentEndsRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		signals := make(chan string, 8)
		_, c := newAgent(t, func(_ int, nc net.Conn, _ *http.Request) {
			nc.SetDeadline(time.Time{})
			signals <- "TERM"
			io.Copy(io.Discard, nc)
		})

		start := time.Now()
		_, _, err := c.RunSession(t.Context(), wire.SessionRequest{}, Attachment{Signals: signals})
		if !errors.Is(err, ErrStartUnknown) || time.Since(start) != signalTimeout {
			t.Errorf("with a signal: %v after %v", err, time.Since(start))
		}

		start = time.Now()
		if _, err := c.Sessions(t.Context()); err == nil || time.Since(start) != callTimeout {
			t.Errorf("without a signal: %v after %v", err, time.Since(start))
		}
	})
}

func TestOnlyTheStreamOnATerminalLosesQueries(t *testing.T) {
	query := []byte("x\x1b[6n")
	_, c := newAgent(t, func(_ int, nc net.Conn, _ *http.Request) {
		nc.Write([]byte(upgraded + "\r\n"))
		frame.NewReader(nc).Next()
		b := frame.AppendJSON(nil, frame.Attached, frame.AttachedAnswer{EndOffset: 10})
		b = frame.AppendData(frame.AppendData(b, frame.Stdout, 0, query), frame.Stderr, 5, query)
		nc.Write(frame.AppendJSON(b, frame.Exit, frame.ExitStatus{}))
	})

	var out, errOut bytes.Buffer
	_, _, err := c.Attach(t.Context(), "s_1", 0, Attachment{Stdout: &out, Stderr: &errOut, IsStderrTerminal: true})
	if err != nil || out.String() != string(query) || errOut.String() != "x" {
		t.Errorf(`Attach: got output %q, %q, error %v; want the query on stdout and only "x" on stderr`, &out, &errOut, err)
	}
}
