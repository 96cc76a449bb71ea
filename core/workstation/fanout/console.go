package fanout

import (
	"fmt"
	"io"
	"sync"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/text/printable"
)

// console serializes the writes to standard output and standard error, and keeps a live count below them. It is safe
// for concurrent use.
type console struct {
	call *command.Call
	live bool // show the count; everything that is written must then end with a line break
	// onBroken, if set, is called once, when standard output cannot be written.
	onBroken func()

	mu    sync.Mutex
	count string // the count that is on the screen
	err   error  // the first failed write to standard output
}

// consoleStream is standard output or standard error of a console.
type consoleStream struct {
	console *console
	text    *command.Text
}

func (c *console) stdout() io.Writer { return consoleStream{c, c.call.Stdout} }
func (c *console) stderr() io.Writer { return consoleStream{c, c.call.Stderr} }

// TerminalWidth lets command.IsTerminal see the stream behind the console.
func (s consoleStream) TerminalWidth() int { return command.TerminalWidth(s.text) }

func (s consoleStream) Write(p []byte) (int, error) {
	c := s.console
	c.mu.Lock()
	defer c.mu.Unlock()
	isOutput := s.text == c.call.Stdout
	if isOutput && c.err != nil {
		return 0, c.err
	}
	count := c.count
	c.draw("")
	defer c.draw(count)
	n, err := s.text.Raw().Write(p)
	if err == nil || !isOutput {
		return len(p), nil // a failed note must not end the work on a machine
	}
	c.err = fmt.Errorf("cannot write output: %w", err)
	if c.onBroken != nil {
		c.onBroken()
	}
	return n, c.err
}

// Broken returns an error if standard output cannot be written.
func (c *console) Broken() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// SetCount replaces the live count, which only a terminal shows. An empty text removes it.
func (c *console) SetCount(text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.live {
		c.draw(printable.Fit(text, max(command.TerminalWidth(c.call.Stderr)-1, 20))) // a wrapped line could not be erased
	}
}

// draw changes the count on the screen. The caller holds the mutex.
func (c *console) draw(text string) {
	if text != c.count {
		c.call.Stderr.Printf("\r\x1b[K%s", text)
		c.count = text
	}
}

// Limits for the output that --json collects, in bytes.
const (
	maxCollected      = 1 << 20 // of one stream
	maxCollectedTotal = 64 << 20
)

// collector collects the output of all machines for one JSON document. It is safe for concurrent use.
type collector struct {
	mu    sync.Mutex
	total int
}

// collected is one stream of one machine.
type collected struct {
	all  *collector
	data []byte
	cut  bool
}

func (c *collected) Write(p []byte) (int, error) {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	n := min(len(p), maxCollected-len(c.data), maxCollectedTotal-c.all.total)
	c.data = append(c.data, p[:n]...)
	c.all.total += n
	c.cut = c.cut || n < len(p)
	return len(p), nil
}
