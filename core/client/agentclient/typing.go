package agentclient

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/text/ansi"
)

// The invariant: a key reaches a program only if the user has seen what the program printed before it, apart from the
// output that is under way on a working connection. Two rules ensure that:
//
//   - A new connection discards the undelivered keys if there is output that was not shown when they were typed (see holdKeys).
//   - Keys follow a Seen frame. If they arrive late, and there is unseen output, the session host closes the connection.

// Keyboard says that Attachment.Stdin is a user's keyboard.
type Keyboard struct {
	// Drain discards the input that waits in the terminal, and reports whether there was any.
	Drain func() bool
	// Discarded is called after keys were discarded.
	Discarded func()
}

// holdKeys starts a connection. If the user has not seen all output, no input is sent until releaseKeys.
func (f *follower) holdKeys(attached frame.AttachedAnswer, isFirst bool) {
	if f.Keyboard == nil {
		return
	}
	joins := isFirst && f.joins
	f.holding = (joins && attached.End > 0) || (f.reconnected && attached.End > f.input.shownAt(attached.Stdin, f.at))
	f.input.hold(f.holding)
	f.delivered = attached.Stdin
	if joins && f.holding && f.Keyboard.Drain() {
		f.Keyboard.Discarded()
	}
	f.releaseKeys(f.at)
}

// releaseKeys is called before the output up to an offset is shown. With the last missed output, it discards the held keys.
func (f *follower) releaseKeys(shown int64) {
	if !f.holding || shown < f.replayEnd {
		return
	}
	f.holding = false
	if ansi.ContainsTyped(f.input.discardFrom(f.delivered)) {
		f.Keyboard.Discarded()
	}
}

const (
	// probeAfter is how long a key can stay unanswered before the client sends a Ping. Not every key has an echo.
	probeAfter = 2 * time.Second
	// lostAfter is how long after the key the client reports a lost connection.
	lostAfter = 8 * time.Second
	// quietAfter is how long a connection must be idle before a key could be the first sign of a stall.
	quietAfter = 5 * time.Second
)

// Payloads of Ping. An empty one confirms a signal.
const (
	pingProbe     = "probe"
	pingInputSent = "input"
)

type keyState int

const (
	answered keyState = iota
	unanswered
	probed
	lost
)

// keyWatch notices when one connection stops answering keys. It is safe for concurrent use. A nil keyWatch does nothing.
type keyWatch struct {
	f     *follower
	began time.Time
	shown atomic.Int64 // the offset after the output that the user has seen
	timer *time.Timer

	mu               sync.Mutex
	state            keyState
	busy             bool // a frame is being written to the terminal, which can block
	heardAt, typedAt time.Time
}

func newKeyWatch(f *follower) *keyWatch {
	if f.Keyboard == nil {
		return nil
	}
	now := time.Now()
	w := &keyWatch{f: f, began: now, heardAt: now, timer: time.NewTimer(probeAfter)}
	w.timer.Stop()
	w.shown.Store(f.at)
	return w
}

// noteFrame records that a frame has arrived.
func (w *keyWatch) noteFrame() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state == lost {
		w.f.connected(true)
	}
	w.state = answered
	w.busy = true
}

// noteIdle records that the client waits for the next frame.
func (w *keyWatch) noteIdle() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.busy = false
	w.heardAt = time.Now()
}

func (w *keyWatch) noteShown(offset int64) {
	if w != nil {
		w.shown.Store(offset)
	}
}

// appendForKeys appends the Seen frame for the input that ends at an offset.
func (w *keyWatch) appendForKeys(buf []byte, inputEnd int64) []byte {
	if w == nil {
		return buf
	}
	view := w.view()
	view.Quiet = w.noteKey()
	w.f.input.noteShown(inputEnd, view.Offset)
	return frame.AppendSeen(buf, view)
}

// appendHeartbeat keeps the session host's reference for delays recent, because clocks drift.
func (w *keyWatch) appendHeartbeat(buf []byte) []byte {
	if w == nil {
		return buf
	}
	return frame.AppendSeen(buf, w.view())
}

func (w *keyWatch) view() frame.View {
	return frame.View{Offset: w.shown.Load(), Clock: time.Since(w.began)}
}

// noteKey starts the wait for an answer. It reports whether the key follows a long silence in both directions.
func (w *keyWatch) noteKey() (isQuiet bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.busy {
		return false
	}
	isQuiet = w.state == lost || min(time.Since(w.heardAt), time.Since(w.typedAt)) >= quietAfter
	w.typedAt = time.Now()
	if w.state == answered {
		w.state = unanswered
		w.timer.Reset(probeAfter)
	}
	return isQuiet
}

// due delivers when escalate must be called.
func (w *keyWatch) due() <-chan time.Time {
	if w == nil {
		return nil
	}
	return w.timer.C
}

// escalate takes the next step for an unanswered key. It can append a frame to buf.
func (w *keyWatch) escalate(buf []byte) []byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch w.state {
	case unanswered:
		w.state = probed
		w.timer.Reset(lostAfter - probeAfter)
		return frame.Append(buf, frame.Ping, []byte(pingProbe))
	case probed:
		w.state = lost
		w.f.connected(false)
		w.f.notice(fmt.Sprintf("connection lost (no answer for %s), waiting", lostAfter))
	}
	return buf
}
