//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
)

// Each client gets the whole output, no matter when it attached. Any client can send input.
func TestSeveralClientsFollowOneSession(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	s, err := m.client().CreateSession(ctx(t), wire.SessionRequest{Argv: []string{"sh", "-c", "echo begun; while read l; do echo got $l; done; exit 7"}, OpenStdin: true})
	if err != nil {
		t.Fatal(err)
	}

	type end struct {
		who int
		err error
	}

	ends := make(chan end, 4)
	var outs [4]output
	follow := func(who int, from int64, stdin io.Reader) {
		go func() {
			a := agentclient.Attachment{Stdout: &outs[who]}
			if stdin != nil {
				a.Stdin = stdin
			}
			exit, _, err := m.client().Attach(ctx(t), s.ID, from, a)
			if err == nil && exit.Code != 7 {
				err = fmt.Errorf("%+v", exit)
			}
			ends <- end{who, err}
		}()
	}

	in, typed := io.Pipe()
	follow(0, 0, in)
	follow(1, 0, nil)
	fmt.Fprintln(typed, "one")
	for _, who := range []int{0, 1} {
		m.waitFor("the first line", func() bool { return outs[who].String() == "begun\ngot one\n" })
	}

	follow(2, 0, nil)
	follow(3, int64(len("begun\n")), nil)
	m.waitFor("the output of the later clients", func() bool { return outs[2].String() == "begun\ngot one\n" && outs[3].String() == "got one\n" })
	fmt.Fprintln(typed, "two")
	typed.Close()
	for range outs {
		if e := <-ends; e.err != nil {
			t.Errorf("client %d: %v", e.who, e.err)
		}
	}

	for who, want := range []string{"begun\ngot one\ngot two\n", "begun\ngot one\ngot two\n", "begun\ngot one\ngot two\n", "got one\ngot two\n"} {
		if got := outs[who].String(); got != want {
			t.Errorf("client %d: %q", who, got)
		}
	}
}

// A terminal session gets the client's size and its input unchanged, and the input is echoed
// only once.
func TestTerminalSession(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	var out output
	in, typed := io.Pipe()
	sizes := make(chan agentclient.TerminalSize)
	done := make(chan error, 1)

	go func() {
		_, exit, err := m.client().RunSession(ctx(t), wire.SessionRequest{PTY: &wire.PTY{Term: "xterm-256color", Rows: 24, Cols: 80},
			Argv: []string{
				"sh",
				"-c",
				`trap 'stty size' WINCH; trap 'echo interrupted; exit 9' INT; echo "$TERM"; read word; echo "word is $word"; while :; do sleep 0.05; done`,
			}},
			agentclient.Attachment{Stdout: &out, Stdin: in, Resizes: sizes, InitialSize: agentclient.TerminalSize{Rows: 24, Cols: 80}})
		if err == nil && exit.Code != 9 {
			err = fmt.Errorf("%+v", exit)
		}
		done <- err
	}()

	m.waitFor("the terminal's type", func() bool { return out.String() == "xterm-256color\r\n" })
	io.WriteString(typed, "hello\r")
	m.waitFor("one echo and the reply", func() bool { return strings.HasSuffix(out.String(), "\nhello\r\nword is hello\r\n") })
	sizes <- agentclient.TerminalSize{Rows: 40, Cols: 132}
	m.waitFor("the new size", func() bool { return strings.HasSuffix(out.String(), "40 132\r\n") })
	io.WriteString(typed, "\x03")
	if err := <-done; err != nil {
		t.Error(err)
	}

	if !strings.HasSuffix(out.String(), "interrupted\r\n") {
		t.Errorf(`output = %q, want text ending in "interrupted\r\n"`, out.String())
	}
	typed.Close()
}

// After a remote command that used a terminal, fleet restores the settings of the local terminal, no matter how the
// command ended.
func TestLocalTerminalIsRestored(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	outer, tty, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer outer.Close()
	defer tty.Close()

	var shown output
	go io.Copy(&shown, outer) // this goroutine ends when the terminal is closed
	before, err := unix.IoctlGetTermios(int(tty.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}

	for _, x := range []struct {
		name, script string
		exit         int
	}{
		{"exit", "stty -echo raw; exit 3", 3},
		{"killed", "kill -KILL $$", 137},
		{"no such command", "exec /nonexistent", 127},
	} {
		t.Run(x.name, func(t *testing.T) {
			exit := m.fleetApp(cliTarget{m}).Main([]string{"fleet", "exec", "-t", "box", "--", "sh", "-c", x.script},
				command.IO{Stdin: tty, Stdout: tty, Stderr: os.Stderr, Getenv: func(k string) string { return map[string]string{"TERM": "xterm"}[k] }})
			if exit != x.exit {
				t.Errorf("exit %d: %q", exit, shown.String())
			}
			after, err := unix.IoctlGetTermios(int(tty.Fd()), unix.TCGETS)
			if err != nil || *after != *before {
				t.Errorf("%v: %+v, not %+v", err, after, before)
			}
		})
	}
}

func TestAttachRepeatsNoTerminalQueryAndLeavesCleanLine(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	s, err := m.client().CreateSession(ctx(t), wire.SessionRequest{PTY: &wire.PTY{Term: "xterm", Rows: 24, Cols: 80}, OpenStdin: true,
		Argv: []string{"sh", "-c", `stty -echo; printf 'old\033[6n;'; read line; printf 'new\033[6n;'; read line`}})
	if err != nil {
		t.Fatal(err)
	}
	var all, shown output
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		m.client().Attach(ctx(t), s.ID, 0, agentclient.Attachment{Stdout: &all})
	}()
	defer func() { m.client().Signal(ctx(t), s.ID, "KILL"); <-ended }()
	m.waitFor("the query", func() bool { return all.String() == "old\x1b[6n;" })

	outer, tty, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer tty.Close()
	defer outer.Close()

	go io.Copy(&shown, outer) // this goroutine ends when the terminal is closed
	exit := make(chan int, 1)
	go func() {
		exit <- m.fleetApp(cliTarget{m}).Main([]string{"fleet", "attach", "box", s.ID},
			command.IO{Stdin: tty, Stdout: tty, Stderr: tty, Getenv: func(string) string { return "" }})
	}()

	m.waitFor("the old output without its query", func() bool { return shown.String() == "old;" })
	io.WriteString(outer, "\r")
	m.waitFor("the new output with its query", func() bool { return shown.String() == "old;new\x1b[6n;" })
	io.WriteString(outer, "~.")
	m.waitFor("whole lines after the end", func() bool {
		return strings.HasSuffix(shown.String(), ";\r\nfleet: detached; the session is still running\r\nto reattach: fleet attach box "+s.ID+"\r\n")
	})
	if code := <-exit; code != 0 {
		t.Errorf("exit code %d", code)
	}
}

func TestCompressedScrollbackIsWholeAfterRestartAndExit(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	const lines = 900
	var want strings.Builder
	for i := range lines {
		fmt.Fprintf(&want, "line %d of a listing that is long enough to be compressed\n", i+1)
	}
	script := fmt.Sprintf("seq -f 'line %%g of a listing that is long enough to be compressed' %d; read _", lines)
	s, err := m.client().CreateSession(ctx(t), wire.SessionRequest{PTY: &wire.PTY{Term: "xterm", Rows: 24, Cols: 80}, Argv: []string{"sh", "-c", script}})
	if err != nil {
		t.Fatal(err)
	}
	hasAllLines := func() bool {
		text, isWhole, err := m.client().Transcript(ctx(t), s.ID)
		return err == nil && isWhole && string(text) == want.String()
	}
	m.waitFor("the text from the session host", hasAllLines)

	m.kill()
	m.start()
	var shown output
	ended := make(chan error, 1)
	go func() {
		_, _, err := m.client().Attach(ctx(t), s.ID, 0, agentclient.Attachment{Stdout: &shown, IsOutputTerminal: true, OnOutputSkipped: func(_, _ int64) {}})
		ended <- err
	}()
	m.waitFor("the scrollback in a terminal", func() bool {
		return strings.Contains(strings.ReplaceAll(shown.String(), "\r", ""), want.String())
	})

	_, err = m.client().Signal(ctx(t), s.ID, "KILL")
	if err := errors.Join(err, <-ended); err != nil {
		t.Fatal(err)
	}
	m.waitFor("the text of the ended session", hasAllLines)
}
