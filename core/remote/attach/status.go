package attach

import (
	"context"
	"io"
	"sync"
	"sync/atomic"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/text/printable"
)

// StatusLine tells a person at a terminal why a command waits. It implements reach.Person.
type StatusLine struct {
	call        *command.Call
	machineName string

	mu           sync.Mutex
	shown        bool
	questionOpen bool
	detachHint   string       // ends the line while the connection is down
	enterPrompt  *enterPrompt // set once a session reads the terminal
}

// NewStatusLine returns a status line on standard error, which must be a terminal.
func NewStatusLine(c *command.Call, machine string) *StatusLine {
	return &StatusLine{call: c, machineName: machine}
}

// SetStatus replaces the line, unless a question is open. An empty text removes it.
func (s *StatusLine) SetStatus(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.questionOpen {
		s.draw(text)
	}
}

// draw writes into the row below the cursor, so that a prompt and the cursor stay as they are. The caller holds the mutex.
func (s *StatusLine) draw(text string) {
	const (
		makeRoom   = "\x1bD\x1b[A"
		clearBelow = "\x1b7\x1b[B\r\x1b[m\x1b[K"
		goBack     = "\x1b8"
	)

	if text == "" && !s.shown {
		return
	}

	s.shown = text != ""
	switch {
	case s.shown && s.questionOpen: // a question needs the whole line
		text = s.fitToWidth(text, "")
	case s.shown:
		text = s.fitToWidth(text, s.detachHint)
	}
	io.WriteString(s.call.Stderr.Raw(), makeRoom+clearBelow+text+goBack)
}

// drawOnFirstRow writes over the first row of a full-screen program, where the text stays until the program redraws that row.
func (s *StatusLine) drawOnFirstRow(text string) {
	io.WriteString(s.call.Stderr.Raw(), "\x1b7\x1b[H\x1b[0;7m"+s.fitToWidth(text, "")+"\x1b8")
}

// fitToWidth shortens the text so that it fits into one row together with the suffix.
func (s *StatusLine) fitToWidth(text, suffix string) string {
	text = printable.Line("fleet: " + s.machineName + ": " + text)
	switch width := command.TerminalWidth(s.call.Stderr) - 1; {
	case width < 1: // the width is unknown
		return text + suffix
	case width <= len(suffix):
		return printable.EscapeAndTruncate(text, width)
	default:
		return printable.EscapeAndTruncate(text, width-len(suffix)) + suffix
	}
}

// Confirm offers an action. No key of the answer reaches the session.
func (s *StatusLine) Confirm(ctx context.Context, reason, action string) bool {
	keys := s.setQuestion(true, "")
	defer s.setQuestion(false, "")
	if keys != nil {
		return keys.awaitEnter(ctx, func() { s.setQuestion(true, reason+"; press Enter to "+action) })
	}
	yes, _ := s.call.Confirm(ctx, command.Sprintf("fleet: %s: %s; %s? [y/N] ", s.machineName, reason, action)) // an interrupt means no
	return yes
}

func (s *StatusLine) setQuestion(open bool, text string) *enterPrompt {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.questionOpen = open
	s.draw(text)
	return s.enterPrompt
}

// resetForConnection removes the line when a connection begins or ends. `keys` is nil if the session does not read the terminal.
func (s *StatusLine) resetForConnection(keys *enterPrompt) {
	s.SetStatus("")
	s.mu.Lock()
	defer s.mu.Unlock()
	s.enterPrompt = keys
	s.detachHint = ""
}

// setDetachHint adds a hint to each status until the next connection.
func (s *StatusLine) setDetachHint(hint string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.detachHint = "; " + hint
}

// enterPrompt diverts the terminal's input from the session while fleet itself waits for Enter.
type enterPrompt struct{ pressed atomic.Pointer[chan struct{}] }

func (p *enterPrompt) isOpen() bool { return p.pressed.Load() != nil }

// answerIfOpen closes the question, and reports whether it was open.
func (p *enterPrompt) answerIfOpen() bool {
	pressed := p.pressed.Swap(nil)
	if pressed != nil {
		close(*pressed)
	}
	return pressed != nil
}

// awaitEnter reports whether the person presses Enter before the context ends.
func (p *enterPrompt) awaitEnter(ctx context.Context, prompt func()) bool {
	pressed := make(chan struct{})
	p.pressed.Store(&pressed)
	defer p.pressed.Store(nil)
	prompt()
	select {
	case <-pressed:
		return true
	case <-ctx.Done():
		return false
	}
}
