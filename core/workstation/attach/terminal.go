package attach

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"

	"golang.org/x/term"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
)

var errTerminal = errors.New("cannot use the terminal")

// terminal prepares the person's terminal for a session. It switches to raw mode once the session is
// connected, and forwards window size changes. It also watches the input for the detach sequence (see escape).
// restore() returns the terminal to its previous state.
func terminal(c *command.Call, at *agentclient.Attachment, cancel context.CancelCauseFunc) (restore func(), err error) {
	fd := int(c.Stdin.(interface{ Fd() uintptr }).Fd())
	size := func() (s agentclient.Size) {
		if cols, rows, err := term.GetSize(fd); err == nil {
			s = agentclient.Size{Rows: uint16(rows), Cols: uint16(cols)}
		}
		return s
	}
	state, err := term.GetState(fd)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errTerminal, err)
	}
	c.AtAbort(func() { term.Restore(fd, state) })
	// Set Terminal even if the output is piped, because it may still reach the terminal, for example through tee.
	at.Terminal = true
	if c.Typing != nil {
		c.Typing()
	}
	winch := make(chan os.Signal, 1)
	sizes := make(chan agentclient.Size, 1)
	done := make(chan struct{})
	ended := make(chan struct{})
	signal.Notify(winch, syscall.SIGWINCH)
	go func() {
		defer close(ended)
		for {
			select {
			case <-done:
				return
			case <-winch:
				select {
				case sizes <- size():
				case <-done:
					return
				}
			}
		}
	}()
	at.Size = size()
	at.Sizes = sizes
	input := &escape{r: c.Stdin, lineStart: true, leave: cancel}
	at.Stdin = input
	raw := false
	at.Connected = func(connected bool) {
		input.offline.Store(!connected)
		if connected && !raw {
			raw = true
			if _, err := term.MakeRaw(fd); err != nil {
				cancel(fmt.Errorf("%w: %w", errTerminal, err))
			}
		}
	}
	return func() {
		signal.Stop(winch)
		close(done)
		<-ended
		term.Restore(fd, state)
	}, nil
}

// escape filters terminal input. As in ssh(1), typing Enter, a tilde and a dot detaches from the session, and
// two tildes after Enter send a single tilde. Ctrl-C normally goes to the command, but detaches if the
// connection to the machine is down.
type escape struct {
	r         io.Reader
	lineStart bool        // the next character is the first one of a line
	tilde     bool        // the last character was a tilde at the start of a line
	offline   atomic.Bool // true while the connection to the machine is down
	leave     context.CancelCauseFunc
}

const ctrlC = 3

// The terminal sends these sequences when it gains or loses focus. They are not treated as keystrokes.
const focusIn, focusOut = "\x1b[I", "\x1b[O"

func (e *escape) Read(p []byte) (int, error) {
	if len(p) < 2 {
		return 0, io.ErrShortBuffer
	}
	for {
		n, err := e.r.Read(p[:len(p)/2])
		if string(p[:n]) == focusIn || string(p[:n]) == focusOut {
			return n, err
		}
		out := make([]byte, 0, 2*n)
		for _, b := range p[:n] {
			switch {
			case b == ctrlC && e.offline.Load():
				e.leave(agentclient.ErrInterrupted)
				return 0, agentclient.ErrDetached
			case e.tilde && b == '.':
				e.leave(agentclient.ErrDetached)
				return 0, agentclient.ErrDetached // not io.EOF, because the session continues
			case e.tilde:
				e.tilde, e.lineStart = false, false
				out = append(out, '~')
				if b == '~' {
					continue
				}
			case e.lineStart && b == '~':
				e.tilde = true
				continue
			}
			out = append(out, b)
			e.lineStart = b == '\r' || b == '\n'
		}
		if len(out) > 0 || err != nil {
			return copy(p, out), err
		}
	}
}
