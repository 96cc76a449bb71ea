//go:build integration

package e2e

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
)

// outputHook is an io.Writer that passes the size of each write to a function.
type outputHook func(n int)

func (h outputHook) Write(p []byte) (int, error) {
	h(len(p))
	return len(p), nil
}

func (m *machine) spoolFiles(session string) []string {
	files, _ := filepath.Glob(filepath.Join(m.data, "sessions", session, shim.SpoolDir, "*"))
	return files
}

func (m *machine) awaitHostGone(session string) {
	m.t.Helper()
	m.waitFor("the session host's exit", func() bool { return shim.HostStateOf(filepath.Join(m.data, "sessions", session)) == shim.StateGone })
}

func TestOutputForProgramNeverReachesDisk(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	c := m.client()

	const size = 20 << 20
	id, got := wire.NewSessionID(), 0
	reader := outputHook(func(n int) {
		if got == 0 { // the session host keeps the output through a restart
			m.kill()
			m.start()
		}
		got += n
		if files := m.spoolFiles(id); len(files) > 0 {
			t.Fatalf("after %d bytes, the output is in %v", got, files)
		}
	})
	request := wire.SessionRequest{ID: id, Argv: []string{"head", "-c", strconv.Itoa(size), "/dev/zero"}}
	if _, _, err := c.RunSession(ctx(t), request, agentclient.Attachment{Stdout: reader}); err != nil || got != size {
		t.Fatalf("got %d bytes and error %v, want %d bytes", got, err, size)
	}

	m.awaitHostGone(id)
	var again bytes.Buffer
	explained := false
	_, _, err := m.client().Attach(ctx(t), id, 0, agentclient.Attachment{Stdout: &again, OnOutputForgotten: func() { explained = true }})
	if err != nil || again.Len() > 0 || !explained {
		t.Errorf("Attach: got %d bytes, error %v and explained %t; want only the reason", again.Len(), err, explained)
	}
	if _, _, err := m.client().Transcript(ctx(t), id); !errors.Is(err, agentclient.ErrOutputForgotten) {
		t.Errorf("Transcript: got error %v, want ErrOutputForgotten", err)
	}
}

func TestTerminalOutputForProgramLeavesNoScreen(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	request := wire.SessionRequest{Argv: []string{"echo", "secret"}, PTY: &wire.PTY{Term: "xterm", Rows: 24, Cols: 80}}
	var out bytes.Buffer
	id, _, err := m.client().RunSession(ctx(t), request, agentclient.Attachment{Stdout: &out})
	if err != nil || out.String() != "secret\r\n" {
		t.Fatalf("got %q and error %v", &out, err)
	}

	m.awaitHostGone(id)
	if files := m.spoolFiles(id); len(files) > 0 || shim.HasMarker(filepath.Join(m.data, "sessions", id), shim.TranscriptFile) {
		t.Errorf("the session has left a saved screen, or the files %v", files)
	}
}

func TestOutputIsForgottenOnceItsUserWatchedTheEnd(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	pty := &wire.PTY{Term: "xterm", Rows: 24, Cols: 80}

	for _, c := range []struct {
		name               string
		request            wire.SessionRequest
		returns            bool // the starter detaches, and a second client attaches
		isOwn, isLate      bool // of that client
		skips, isForgotten bool
	}{
		{name: "terminal", request: wire.SessionRequest{PTY: pty}, isForgotten: true},
		{name: "no terminal", isForgotten: true},
		{name: "named", request: wire.SessionRequest{PTY: pty, Name: "kept"}},
		{name: "user returns", request: wire.SessionRequest{PTY: pty}, returns: true, isOwn: true, isForgotten: true},
		{name: "colleague watches", request: wire.SessionRequest{PTY: pty}, returns: true},
		{name: "user returns after the end", request: wire.SessionRequest{PTY: pty}, returns: true, isOwn: true, isLate: true},
		{name: "output is skipped", request: wire.SessionRequest{PTY: pty}, returns: true, isOwn: true, skips: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			request, end := c.request, filepath.Join(t.TempDir(), "end")
			request.ID = wire.NewSessionID()
			request.Argv = []string{"sh", "-c", `seq $2; until [ -e "$1" ]; do sleep 0.05; done`, "sh", end, "1"}
			if c.skips {
				request.Argv[5] = "5000"
			}
			dir := filepath.Join(m.data, "sessions", request.ID)
			finish := func() { os.WriteFile(end, nil, 0o600) }

			starting, detach := context.WithCancel(ctx(t))
			defer detach()
			var shown bytes.Buffer
			watcher := agentclient.Attachment{IsWatchedByUser: true, OnOutputSkipped: func(_, _ int64) {}}
			watcher.Stdout = io.MultiWriter(&shown, outputHook(func(int) {
				if c.returns && strings.Contains(shown.String(), request.Argv[5]) {
					detach()
				}
			}))
			if !c.returns {
				finish()
			}
			if _, _, err := m.client().RunSession(starting, request, watcher); (err != nil) != c.returns {
				t.Fatalf("RunSession: got error %v", err)
			}

			if c.isLate {
				finish()
				m.awaitHostGone(request.ID)
			}
			if c.returns {
				watcher.JoinsOwnSession = c.isOwn
				watcher.Stdout = outputHook(func(int) { finish() })
				if _, _, err := m.client().Attach(ctx(t), request.ID, 0, watcher); err != nil {
					t.Fatal(err)
				}
			}

			m.awaitHostGone(request.ID)
			if c.isForgotten {
				m.waitFor("the output's deletion", func() bool { return shim.HasMarker(dir, shim.WatchedFile) })
			}
			isOnDisk := len(m.spoolFiles(request.ID)) > 0 || shim.HasMarker(dir, shim.TranscriptFile)
			_, _, err := m.client().Transcript(ctx(t), request.ID)
			if isOnDisk == c.isForgotten || errors.Is(err, agentclient.ErrOutputForgotten) != c.isForgotten {
				t.Errorf("got output on the disk: %t, and error %v; want it forgotten: %t", isOnDisk, err, c.isForgotten)
			}
		})
	}
}

func TestStoredOutputIsDeletedOnceItsStarterHasIt(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	c := m.client()

	request := wire.SessionRequest{ID: wire.NewSessionID(), Argv: []string{"echo", "secret"}}
	first := request
	first.FirstStreamBytes = frame.AppendJSON(nil, frame.Attach, frame.AttachRequest{ClientID: request.ID, ConfirmsReceipt: true, AcksFlushed: true})
	lost, err := c.StartSessionStream(ctx(t), first)
	if err != nil {
		t.Fatal(err)
	}
	for kind := frame.Attached; kind != frame.Exit; {
		if kind, _, err = lost.Next(); err != nil {
			t.Fatal(err)
		}
	}
	lost.Close() // without Received
	m.awaitHostGone(request.ID)

	var colleague, starter bytes.Buffer
	if _, _, err := c.Attach(ctx(t), request.ID, 0, agentclient.Attachment{Stdout: &colleague}); err != nil || colleague.String() != "secret\n" {
		t.Fatalf("another client: got %q and error %v", &colleague, err)
	}
	if _, _, err := c.RunSession(ctx(t), request, agentclient.Attachment{Stdout: &starter}); err != nil || starter.String() != "secret\n" {
		t.Fatalf("the starter, after its return: got %q and error %v", &starter, err)
	}
	m.waitFor("the output's deletion", func() bool { return len(m.spoolFiles(request.ID)) == 0 })
}

func TestInterruptDoesNotWaitForBacklog(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	const size = 16 << 20

	for _, c := range []struct {
		name, onInterrupt string
		skips             bool
	}{
		{"killed", "trap - INT; kill -INT $$", true},
		{"fails", "exit 1", true},
		{"succeeds", "exit 0", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			id, printed := wire.NewSessionID(), filepath.Join(t.TempDir(), "printed")
			script := `trap "$1" INT; head -c $2 /dev/zero; : >"$3"; while :; do sleep 0.1; done`
			signals, got := make(chan string, 1), 0
			slowReader := outputHook(func(n int) {
				if got == 0 {
					m.waitFor("the backlog", func() bool { _, err := os.Stat(printed); return err == nil })
					signals <- "INT"
					m.waitFor("the exit", func() bool { _, err := shim.ReadExit(filepath.Join(m.data, "sessions", id)); return err == nil })
				}
				got += n
			})

			request := wire.SessionRequest{ID: id, Name: c.name, Argv: []string{"sh", "-c", script, "sh", c.onInterrupt, strconv.Itoa(size), printed}}
			_, _, err := m.client().RunSession(ctx(t), request, agentclient.Attachment{Stdout: slowReader, Signals: signals})
			if !c.skips {
				if err != nil || got != size {
					t.Errorf("got %d bytes and error %v, want all output", got, err)
				}
				return
			}

			f := fault.Of(err)
			if f == nil || f.ExitStatus != fault.Interrupted || !strings.HasSuffix(f.Hint, id+" --from "+strconv.Itoa(got)) {
				t.Fatalf("got %d bytes and error %v, want an interrupt with a hint for the rest", got, err)
			}
			rest := outputHook(func(n int) { got += n })
			if _, _, err := m.client().Attach(ctx(t), id, int64(got), agentclient.Attachment{Stdout: rest}); err != nil || got != size {
				t.Errorf("with the rest: got %d bytes and error %v, want %d bytes", got, err, size)
			}
		})
	}
}
