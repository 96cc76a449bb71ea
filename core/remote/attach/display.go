package attach

import (
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/ansi"
)

// display copies a session's output to the terminal, and records which modes the output changes. fleet can then reset
// them if the person leaves a full-screen program.
type display struct {
	w       io.Writer
	status  *StatusLine
	redraws chan struct{} // has a value while the program should redraw its screen

	mu        sync.Mutex
	output    ansi.Tracker
	note      string // see announce
	noteUntil time.Time
}

func (d *display) Write(p []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.note != "" {
		d.status.Status("")
	}

	n, err := d.w.Write(p) // write before parsing, so that echoed keystrokes are not delayed
	d.output.Scan(p[:n])
	d.dropExpiredNote()
	if last, _ := utf8.DecodeLastRune(p); last != utf8.RuneError { // not within a character
		d.drawNote()
	}

	return n, err
}

// noteLasts is how long a note stays visible while the program keeps printing.
const noteLasts = 5 * time.Second

// announce shows a note without moving the program's output. It is removed after noteLasts, or on the main screen by
// the first output after that. discardingKeys stays until the next note.
func (d *display) announce(text string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.note = text
	d.noteUntil = time.Now().Add(noteLasts)
	d.drawNote()
	time.AfterFunc(noteLasts, d.expireOnTop) // it writes nothing, so it may outlive the session
}

func (d *display) expireOnTop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.output.Modes.IsAlternate() {
		d.dropExpiredNote()
	}
}

// dropExpiredNote requires the mutex.
func (d *display) dropExpiredNote() {
	if d.note != "" && d.note != discardingKeys && !time.Now().Before(d.noteUntil) {
		d.note = ""
		d.requestRedraw()
	}
}

// repair restores the row of a full-screen program that the status line has erased.
func (d *display) repair() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.requestRedraw()
}

// requestRedraw requires the mutex.
func (d *display) requestRedraw() {
	if d.output.Modes.IsAlternate() {
		select {
		case d.redraws <- struct{}{}:
		default:
		}
	}
}

func (d *display) drawNote() {
	switch {
	case d.note == "", d.output.InSequence():
	case d.output.Modes.IsAlternate(): // making room below the cursor would scroll the program's screen
		d.status.drawOnTop(d.note)
	default:
		d.status.Status(d.note)
	}
}

// resume repeats the start of an escape sequence that the status line has cut off.
func (d *display) resume() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if start := d.output.Incomplete(); len(start) > 0 {
		d.w.Write(start)
	}
}

// reset restores the terminal's default modes. It writes nothing if no mode is changed.
func (d *display) reset() {
	d.mu.Lock()
	defer d.mu.Unlock()
	var out []byte
	if d.output.InSequence() {
		out = append(out, ansi.Cancel)
	}
	out = append(out, d.output.Modes.Reset()...)
	d.output = ansi.Tracker{}
	if len(out) > 0 {
		d.w.Write(out)
	}
}

// gaps reports the output that this client does not get.
type gaps struct {
	agent   *reach.Agent
	streams Streams
	display *display

	missing atomic.Int64 // deleted bytes that make the command fail
	skipped atomic.Int64
}

// lost implements agentclient.Attachment.Lost.
func (g *gaps) lost(from, to int64) {
	g.agent.One.Notef("fleet: %d bytes of output are missing, because the machine deleted them", to-from)
	if from > 0 || !g.streams.FromOldest {
		g.missing.Add(to - from)
	}
}

// skip implements agentclient.Attachment.Skipped. The note goes to the main screen, where it stays in the scrollback.
func (g *gaps) skip(from, to int64) {
	g.skipped.Add(to - from)
	g.display.reset()
	g.agent.One.Stderr.Printf("\r\n%s\r\n", g.skipNote(to-from))
}

// summarize repeats the notes at the end, because they have scrolled away.
func (g *gaps) summarize() {
	if size := g.skipped.Load(); size > 0 {
		g.agent.One.Notef("\n%s", g.skipNote(size))
	}
}

// skipNote names a file and not a pager, for which the program would have to wait.
func (g *gaps) skipNote(size int64) string {
	machine := command.Quote(g.agent.Target.Name())
	if reach.IsRelayed(g.agent.Target) {
		machine = "--via-depot " + machine
	}
	return fmt.Sprintf("fleet: skipped %d bytes; to save all retained output (until Ctrl-C): fleet attach %s %s </dev/null >%[3]s.log",
		size, machine, *g.streams.Session)
}

// check returns an error if a pipe or a file has not got all output.
func (g *gaps) check(exit *frame.ExitStatus) error {
	if missing := g.missing.Load(); missing > 0 && !exit.Gone {
		if exit.Shutdown {
			return fault.New(fault.Failure, "output_missing", "%d bytes of output are missing; the command was terminated by a shutdown or reboot", missing)
		}
		return fault.New(fault.Failure, "output_missing", "%d bytes of output are missing; the command exited with code %d", missing, exit.Code)
	}
	return nil
}
