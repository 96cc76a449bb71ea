package attach

import (
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/ansi"
)

// display copies a session's output to the terminal, and records which modes the output changes. fleet can then reset
// them if the person leaves a full-screen program.
type display struct {
	w              io.Writer
	statusLine     *StatusLine
	redrawRequests chan struct{} // has a value while the program should redraw its screen

	mu            sync.Mutex
	modeTracker   ansi.Tracker
	note          string // see showNote
	noteExpiresAt time.Time
}

func (d *display) Write(p []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.note != "" {
		d.statusLine.SetStatus("")
	}

	n, err := d.w.Write(p) // write before parsing, so that echoed keystrokes are not delayed
	d.modeTracker.FeedOutput(p[:n])
	d.dropExpiredNote()
	if last, _ := utf8.DecodeLastRune(p); last != utf8.RuneError { // not within a character
		d.drawNote()
	}

	return n, err
}

// noteDuration is how long a note stays visible while the program keeps printing.
const noteDuration = 5 * time.Second

// showNote shows a note without moving the program's output. It is removed after noteDuration, or on the main screen by
// the first output after that. discardingKeysNote stays until the next note.
func (d *display) showNote(text string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.note = text
	d.noteExpiresAt = time.Now().Add(noteDuration)
	d.drawNote()
	time.AfterFunc(noteDuration, d.expireFullScreenNote) // it writes nothing, so it may outlive the session
}

func (d *display) expireFullScreenNote() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.modeTracker.Modes.UsesAlternateScreen() {
		d.dropExpiredNote()
	}
}

// dropExpiredNote requires the mutex.
func (d *display) dropExpiredNote() {
	if d.note != "" && d.note != discardingKeysNote && !time.Now().Before(d.noteExpiresAt) {
		d.note = ""
		d.requestRedrawLocked()
	}
}

// redrawIfFullScreen restores the row of a full-screen program that the status line has erased.
func (d *display) redrawIfFullScreen() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.requestRedrawLocked()
}

// requestRedrawLocked requires the mutex.
func (d *display) requestRedrawLocked() {
	if d.modeTracker.Modes.UsesAlternateScreen() {
		select {
		case d.redrawRequests <- struct{}{}:
		default:
		}
	}
}

func (d *display) drawNote() {
	switch {
	case d.note == "", d.modeTracker.InSequence():
	case d.modeTracker.Modes.UsesAlternateScreen(): // making room below the cursor would scroll the program's screen
		d.statusLine.drawOnFirstRow(d.note)
	default:
		d.statusLine.SetStatus(d.note)
	}
}

// resendPartialEscape repeats the start of an escape sequence that the status line has cut off.
func (d *display) resendPartialEscape() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if start := d.modeTracker.IncompleteSequence(); len(start) > 0 {
		d.w.Write(start)
	}
}

// resetTerminalModes restores the terminal's default modes. It writes nothing if no mode is changed.
func (d *display) resetTerminalModes() {
	d.mu.Lock()
	defer d.mu.Unlock()
	var out []byte
	if d.modeTracker.InSequence() {
		out = append(out, ansi.Cancel)
	}
	out = append(out, d.modeTracker.Modes.ResetSequences()...)
	d.modeTracker = ansi.Tracker{}
	if len(out) > 0 {
		d.w.Write(out)
	}
}

// gapReporter reports the output that this client does not get.
type gapReporter struct {
	agent   *reach.Agent
	options Options
	display *display

	deletedBytes atomic.Int64 // deleted bytes that make the command fail
	skippedBytes atomic.Int64
	isForgotten  atomic.Bool // see agentclient.Attachment.OnOutputForgotten
}

// KeepOutputHint is the remedy for agentclient.ErrOutputForgotten.
const KeepOutputHint = "to keep a command's output on the machine, start it with --name"

// onLost implements agentclient.Attachment.OnOutputLost.
func (g *gapReporter) onLost(from, to int64) {
	if g.isForgotten.Load() {
		g.agent.MachineCall.Notef("fleet: %d bytes of output are missing, because %s", to-from, agentclient.ErrOutputForgotten)
		g.agent.MachineCall.Notef("hint: %s", KeepOutputHint)
	} else {
		g.agent.MachineCall.Notef("fleet: %d bytes of output are missing, because the machine deleted them", to-from)
	}
	if from > 0 || !g.options.FromOldestOutput {
		g.deletedBytes.Add(to - from)
	}
}

// onSkipped implements agentclient.Attachment.OnOutputSkipped. The note goes to the main screen, where it stays in the scrollback.
func (g *gapReporter) onSkipped(from, to int64) {
	g.skippedBytes.Add(to - from)
	g.display.resetTerminalModes()
	g.agent.MachineCall.Stderr.Printf("\r\n%s\r\n", g.formatSkipNote(to-from))
}

// printSkippedTotal repeats the notes at the end, because they have scrolled away.
func (g *gapReporter) printSkippedTotal() {
	if size := g.skippedBytes.Load(); size > 0 {
		g.agent.MachineCall.Notef("\n%s", g.formatSkipNote(size))
	}
}

// formatSkipNote names a file and not a pager, for which the program would have to wait.
func (g *gapReporter) formatSkipNote(size int64) string {
	machine := command.Quote(g.agent.Target.Name())
	if reach.IsRelayed(g.agent.Target) {
		machine = "--via-depot " + machine
	}
	return fmt.Sprintf("fleet: skipped %d bytes; to save all retained output (until Ctrl-C): fleet attach %s %s </dev/null >%[3]s.log",
		size, machine, *g.options.SessionID)
}

// checkOutputComplete returns an error if a pipe or a file has not got all output.
func (g *gapReporter) checkOutputComplete(exit *frame.ExitStatus) error {
	if missing := g.deletedBytes.Load(); missing > 0 && !exit.SessionHostGone {
		if exit.EndedByShutdown {
			return fault.New(fault.Failure, "output_missing", "%d bytes of output are missing; the command was terminated by a shutdown or reboot", missing)
		}
		return fault.New(fault.Failure, "output_missing", "%d bytes of output are missing; the command exited with code %d", missing, exit.Code)
	}
	return nil
}
