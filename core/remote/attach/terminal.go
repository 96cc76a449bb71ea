package attach

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/term"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
)

var errTerminal = errors.New("cannot use the terminal")

// setUpTerminal prepares the person's terminal for a session. It switches to raw mode once the session is
// connected, and forwards window size changes. It also watches the input for the detach key (see keyFilter).
// restore() returns the terminal to its previous state.
func setUpTerminal(c *command.Call, at *agentclient.Attachment, detach DetachKey, shown *display, cancel context.CancelCauseFunc) (restore func(), err error) {
	fd := int(c.Stdin.(interface{ Fd() uintptr }).Fd())
	size := func() (s agentclient.TerminalSize) {
		if cols, rows, err := term.GetSize(fd); err == nil {
			s = agentclient.TerminalSize{Rows: uint16(rows), Cols: uint16(cols)}
		}
		return s
	}

	state, err := term.GetState(fd)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errTerminal, err)
	}

	c.OnForcedExit(func() { term.Restore(fd, state) })
	if c.OnKeystrokeRelayStart != nil {
		c.OnKeystrokeRelayStart()
	}

	winch := make(chan os.Signal, 1)
	sizes := make(chan agentclient.TerminalSize, 1)
	done := make(chan struct{})
	ended := make(chan struct{})
	signal.Notify(winch, syscall.SIGWINCH)
	go func() {
		defer close(ended)
		forwardWindowSizes(size, winch, shown.redrawRequests, sizes, done)
	}()

	at.InitialSize = size()
	at.Resizes = sizes
	input := &keyFilter{r: c.Stdin, detachKey: detach.ansiKey(), disconnect: cancel}
	at.Stdin = input
	at.Keyboard.OnStalled = input.setStallDeadline
	raw := false

	at.OnConnectionChange = func(connected bool) {
		shown.statusLine.resetForConnection(&input.enterPrompt)
		input.setConnected(connected)
		if !connected {
			shown.statusLine.setDetachHint(detach.detachHint())
		}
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

// redrawDelay is how long a program has to notice a change of the size.
const redrawDelay = 200 * time.Millisecond

// forwardWindowSizes sends the window's size after each change, until done is closed. For a redraw, it takes a row away for a
// moment, as the session host does after a reconnect.
func forwardWindowSizes(size func() agentclient.TerminalSize, changes <-chan os.Signal, redraws <-chan struct{},
	sizes chan<- agentclient.TerminalSize, done <-chan struct{}) {
	var restore <-chan time.Time
	for {
		shrinks := false
		select {
		case <-done:
			return
		case <-changes:
		case <-restore:
		case <-redraws:
			shrinks = true
			restore = time.After(redrawDelay)
		}

		next := size()
		if shrinks && next.Rows > 1 {
			next.Rows--
		}

		select {
		case sizes <- next:
		case <-done:
			return
		}
	}
}
