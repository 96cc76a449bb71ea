package shim

import (
	"os"
	"os/exec"
	"slices"
	"sync"
	"time"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/ansi"
)

const (
	// checkpointInterval is the least output between two checkpoints, in bytes.
	checkpointInterval = 8 << 10
	// redrawDelay is how long a program has to notice a change of the size.
	redrawDelay = 100 * time.Millisecond
	// alertSeenWindow is how long after a keystroke an alert counts as seen, such as the bell of a failed completion.
	alertSeenWindow = time.Second
	// maxMarks limits terminal.transcriptMarks while a window is being dragged to another size.
	maxMarks = 128
)

type windowSize struct {
	rows, cols    uint16
	width, height uint16 // in pixels
}

func initialSize(want *wire.PTY) windowSize {
	return windowSize{rows: want.Rows, cols: want.Cols, width: want.Width, height: want.Height}
}

func (s windowSize) winsize() *unix.Winsize {
	return &unix.Winsize{Row: s.rows, Col: s.cols, Xpixel: s.width, Ypixel: s.height}
}

// terminalCheckpoint is a place in the output at which a client can begin.
type terminalCheckpoint struct {
	offset int64
	modes  ansi.Modes
	size   windowSize
}

// terminal has what the session host knows about a session's pseudo-terminal. It is safe for concurrent use. A session
// without one has a nil terminal, which ignores all events.
type terminal struct {
	master              *os.File
	screenSaveRequested chan struct{} // has a value while the saved screen is outdated

	mu                sync.Mutex
	escapeTracker     ansi.Tracker
	scannedOffset     int64                // the offset after the output so far
	tailCheckpoints   []terminalCheckpoint // those in the last tailSize bytes, and at least one
	transcriptMarks   []terminalCheckpoint // for transcripts: one for each markInterval bytes and each new size, back to maxTranscriptScan
	queriesInRecord   []terminalQuery      // in the record that scanOutput is reading
	titleProcessGroup int                  // the foreground process group when the title last changed
	lastKeystrokeAt   time.Time
	alertedAt         time.Time // when the current alert began
	size              windowSize
	shrunkForRedraw   bool // see forceProgramRedraw
}

func newTerminal(master *os.File, size windowSize) *terminal {
	t := &terminal{master: master, screenSaveRequested: make(chan struct{}, 1), size: size, tailCheckpoints: []terminalCheckpoint{{}}}
	t.escapeTracker.OnQuery = t.recordQuery
	t.addTranscriptMark(terminalCheckpoint{size: size})
	return t
}

// scanOutput reads the next record of the output, and returns the queries in it.
func (t *terminal) scanOutput(record []byte) []terminalQuery {
	if t == nil {
		return nil
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	title := t.escapeTracker.Title
	if t.escapeTracker.LastAlert == "" {
		t.alertedAt = time.Now()
	}

	cut := 0
	if since := t.scannedOffset - t.tailCheckpoints[len(t.tailCheckpoints)-1].offset; since >= checkpointInterval {
		cut = ansi.SafeStartOffset(record)
		t.feedTracker(record[:cut])
		if !t.escapeTracker.InSequence() || since >= tailSize/2 { // a sequence may never end
			here := terminalCheckpoint{t.scannedOffset, t.escapeTracker.Modes, t.size}
			t.tailCheckpoints = append(t.tailCheckpoints, here)
			if here.offset-t.transcriptMarks[len(t.transcriptMarks)-1].offset >= markInterval {
				t.addTranscriptMark(here)
			}
		}
	}

	t.feedTracker(record[cut:])
	for len(t.tailCheckpoints) > 1 && t.scannedOffset-t.tailCheckpoints[0].offset > tailSize {
		t.tailCheckpoints = slices.Delete(t.tailCheckpoints, 0, 1)
	}

	if t.escapeTracker.Title != title {
		t.titleProcessGroup = t.foregroundGroup()
	}
	if time.Since(t.lastKeystrokeAt) < alertSeenWindow {
		t.escapeTracker.LastAlert = ""
	}

	asked := t.queriesInRecord
	t.queriesInRecord = nil
	return asked
}

func (t *terminal) feedTracker(output []byte) {
	t.escapeTracker.FeedOutput(output)
	t.scannedOffset += int64(len(output))
}

func (t *terminal) recordQuery(kind ansi.TerminalQuery, end int) {
	if len(t.queriesInRecord) < maxOwedReplies {
		t.queriesInRecord = append(t.queriesInRecord, terminalQuery{kind, t.scannedOffset + int64(end)})
	}
}

// modes returns a copy of the current modes.
func (t *terminal) modes() *ansi.Modes {
	t.mu.Lock()
	defer t.mu.Unlock()
	modes := t.escapeTracker.Modes
	return &modes
}

// addTranscriptMark replaces a mark at the same offset. The caller holds the mutex.
func (t *terminal) addTranscriptMark(mark terminalCheckpoint) {
	t.transcriptMarks = slices.DeleteFunc(t.transcriptMarks, func(old terminalCheckpoint) bool {
		return old.offset == mark.offset || mark.offset-old.offset > maxTranscriptScan-markInterval
	})
	t.transcriptMarks = append(t.transcriptMarks[max(len(t.transcriptMarks)+1-maxMarks, 0):], mark)
	t.requestScreenSave()
}

func (t *terminal) requestScreenSave() {
	if t == nil {
		return
	}
	select {
	case t.screenSaveRequested <- struct{}{}:
	default:
	}
}

// copyTranscriptMarks returns at least one mark, and the offset after the output so far.
func (t *terminal) copyTranscriptMarks() (marks []terminalCheckpoint, end int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.transcriptMarks), t.scannedOffset
}

func (t *terminal) oldestTailCheckpoint() terminalCheckpoint {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.tailCheckpoints[0]
}

// recordTypingAndResize gives the terminal the size of the window in which a person types. Answers to queries do not count:
// all windows send them, and a program may ask again after each change of the size.
func (t *terminal) recordTypingAndResize(input []byte, window windowSize) {
	if t == nil || !ansi.HasUserAction(input) {
		return
	}
	t.resize(window)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.escapeTracker.LastAlert = ""
	t.lastKeystrokeAt = time.Now()
}

// clearLastKeystroke records that the user has left, and so misses an alert that follows the last key.
func (t *terminal) clearLastKeystroke() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastKeystrokeAt = time.Time{}
}

func (t *terminal) resize(size windowSize) {
	if t == nil || size.rows == 0 || size.cols == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if size != t.size {
		t.size = size
		t.shrunkForRedraw = false
		t.setPTYSize(size)
		t.addTranscriptMark(terminalCheckpoint{t.scannedOffset, t.escapeTracker.Modes, size})
	}
}

// forceProgramRedraw makes the program draw its screen again, by taking a row away for a moment. SIGWINCH alone is not
// enough, because Node.js and others ignore it if the size is the same. Taking a column would make programs wrap their
// lines.
func (t *terminal) forceProgramRedraw() {
	if t == nil {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	if t.shrunkForRedraw || t.size.rows < 2 {
		return
	}

	t.shrunkForRedraw = true
	shrunk := t.size
	shrunk.rows--
	t.setPTYSize(shrunk)
	time.AfterFunc(redrawDelay, func() { // after the session's end, the file is closed and nothing happens
		t.mu.Lock()
		defer t.mu.Unlock()
		t.shrunkForRedraw = false
		t.setPTYSize(t.size)
	})
}

func (t *terminal) programTitleAndAlert() (status wire.SessionStatus) {
	if t == nil {
		return status
	}

	group := t.foregroundGroup()
	if group > 0 {
		status.ForegroundProgram = processName(group)
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	status.Alert = t.escapeTracker.LastAlert
	if status.Alert != "" {
		status.AlertWaitingS = time.Since(t.alertedAt).Seconds()
	}
	if group == t.titleProcessGroup { // the title of a shell's prompt does not describe the command that runs now
		status.Title = t.escapeTracker.Title
	}

	return status
}

func (t *terminal) setPTYSize(size windowSize) {
	t.withFD(func(fd int) { unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, size.winsize()) })
}

// foregroundGroup returns the foreground process group, or 0.
func (t *terminal) foregroundGroup() (group int) {
	t.withFD(func(fd int) { group, _ = unix.IoctlGetInt(fd, unix.TIOCGPGRP) })
	return group
}

// withFD calls use() unless the terminal is closed. It avoids File.Fd, which would make the file blocking.
func (t *terminal) withFD(use func(fd int)) {
	if raw, err := t.master.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) { use(int(fd)) })
	}
}

// startInTerminal starts a command in a new pseudo-terminal, and returns the master side. Unless the modes say otherwise, the
// terminal has IUTF8, so that Backspace erases a whole character.
func startInTerminal(cmd *exec.Cmd, want *wire.PTY) (_ *os.File, err error) {
	master, tty, err := pty.Open()
	if err != nil {
		return nil, err
	}
	defer tty.Close()
	defer func() {
		if err != nil {
			master.Close()
		}
	}()

	settings, err := unix.IoctlGetTermios(int(tty.Fd()), getTermios)
	if err != nil {
		return nil, err
	}

	settings.Iflag |= unix.IUTF8
	applyModes(settings, want.Modes)
	if err := unix.IoctlSetTermios(int(tty.Fd()), setTermios, settings); err != nil {
		return nil, err
	}

	if err := unix.IoctlSetWinsize(int(tty.Fd()), unix.TIOCSWINSZ, initialSize(want).winsize()); err != nil {
		return nil, err
	}

	if want.SetsSSHTTY {
		cmd.Env = append(slices.Clip(cmd.Env), "SSH_TTY="+tty.Name())
	}
	cmd.Stdin = tty
	cmd.Stdout = tty
	cmd.Stderr = tty
	return master, cmd.Start()
}
