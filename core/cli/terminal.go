package cli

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

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/command"
)

var errTerminal = errors.New("cannot use the terminal")

// terminal prepares the person's terminal for a session. It sets the terminal to raw mode when the
// session is connected, and reports changes of the terminal's size to the session. It reads the
// input through the type escape, so that the person can detach from the session. restore() returns
// the terminal to its earlier state.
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
	at.Terminal = true // the output can reach the terminal through a pipe, as with tee
	if c.Typing != nil {
		c.Typing()
	}
	winch, sizes, done, ended := make(chan os.Signal, 1), make(chan agentclient.Size, 1), make(chan struct{}), make(chan struct{})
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
	at.Size, at.Sizes = size(), sizes
	input := &escape{r: c.Stdin, fresh: true, leave: cancel}
	at.Stdin = input
	raw := false
	at.Connected = func(is bool) {
		input.apart.Store(!is)
		if is && !raw {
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

// escape reads the input of a terminal. As in ssh(1), the person detaches from the session by
// typing Enter, a tilde and a dot. After Enter, two tildes send one tilde to the command. Ctrl-C
// goes to the command. But while the connection to the machine is lost, Ctrl-C detaches from the
// session.
type escape struct {
	r     io.Reader
	fresh bool        // the next character is the first one of a line
	tilde bool        // the last character was a tilde at the start of a line
	apart atomic.Bool // the connection to the machine is lost
	leave context.CancelCauseFunc
}

const ctrlC = 3

// A terminal sends these reports by itself, so they do not count as typed characters.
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
			case b == ctrlC && e.apart.Load():
				e.leave(agentclient.ErrInterrupted)
				return 0, agentclient.ErrDetached
			case e.tilde && b == '.':
				e.leave(agentclient.ErrDetached)
				return 0, agentclient.ErrDetached // not io.EOF, because the session continues
			case e.tilde:
				e.tilde, e.fresh = false, false
				out = append(out, '~')
				if b == '~' {
					continue
				}
			case e.fresh && b == '~':
				e.tilde = true
				continue
			}
			out = append(out, b)
			e.fresh = b == '\r' || b == '\n'
		}
		if len(out) > 0 || err != nil {
			return copy(p, out), err
		}
	}
}
