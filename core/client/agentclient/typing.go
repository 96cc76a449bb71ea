package agentclient

import (
	"fmt"
	"math"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire/frame"
)

const (
	// probeAfter is how long a key can stay unanswered before the client sends a Ping. Not every key has an echo.
	probeAfter = frame.OnTime
	// lostAfter is how long after the key the client reports a lost connection.
	lostAfter = 8 * time.Second
)

// Payloads of Ping. An empty one confirms a signal.
const (
	pingProbe     = "probe"
	pingCheck     = "check" // see appendCheck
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
	timer *time.Timer

	hostTimesOutput bool // see frame.AttachedAnswer.TimesOutput
	// heldAt and checkedAt are the times of the first and the latest pingCheck for the held keys. Only the uplink uses them.
	heldAt, checkedAt time.Time

	mu      sync.Mutex
	state   keyState
	busy    bool // a frame is being written to the terminal, which can block
	heardAt time.Time
}

func newKeyWatch(f *follower, hostTimesOutput bool) *keyWatch {
	if f.Keyboard == nil {
		return nil
	}
	now := time.Now()
	w := &keyWatch{f: f, began: now, hostTimesOutput: hostTimesOutput, heardAt: now, timer: time.NewTimer(probeAfter)}
	w.timer.Stop()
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

// appendKeys appends the frames for the input at an offset, and returns how many bytes of input they carry.
func (w *keyWatch) appendKeys(buf []byte, offset int64, input []byte) (frames []byte, sent int) {
	if w != nil {
		isQuiet := w.noteKey()
		if isQuiet && !w.hostTimesOutput {
			w.f.input.hold(offset)
			buf = w.appendCheck(buf)
			w.heldAt = w.checkedAt
			return buf, 0
		}
		buf = frame.AppendSeen(buf, frame.View{Offset: w.f.input.seenAt(offset), Clock: time.Since(w.began), Quiet: isQuiet})
	}
	return frame.AppendData(buf, frame.Stdin, offset, input), len(input)
}

// appendCheck asks whether a quiet connection still works, because an older session host cannot tell stalled output from
// output in flight. This delays the first key after a silence by one round trip.
func (w *keyWatch) appendCheck(buf []byte) []byte {
	w.checkedAt = time.Now()
	return frame.Append(buf, frame.Ping, []byte(pingCheck))
}

// appendHeartbeat makes appendAfterPong run regularly, because clocks drift.
func (w *keyWatch) appendHeartbeat(buf []byte) []byte {
	if w == nil {
		return buf
	}
	return frame.Append(buf, frame.Ping, []byte(pingProbe))
}

// appendAfterPong sends a Seen frame at a moment when the connection works. The session host measures the delay of the next
// key against it.
func (w *keyWatch) appendAfterPong(buf []byte, ping string) []byte {
	if w == nil {
		return buf
	}
	buf = frame.AppendSeen(buf, frame.View{Offset: math.MaxInt64, Clock: time.Since(w.began)})
	limit := frame.QuietAfter // a repeated check must succeed on a slow link too
	if w.checkedAt.Equal(w.heldAt) {
		limit = frame.OnTime
	}
	switch {
	case ping != pingCheck || w.heldAt.IsZero():
	case time.Since(w.checkedAt) > limit: // newer output may be queued behind this Pong
		w.noteKey()
		return w.appendCheck(buf)
	default:
		w.f.input.releaseKeys(false, time.Since(w.heldAt) <= frame.OnTime)
		w.heldAt = time.Time{}
	}
	return buf
}

// noteKey starts the wait for an answer. It reports whether the key follows a long silence of the session host.
func (w *keyWatch) noteKey() (isQuiet bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.busy {
		return false
	}
	isQuiet = time.Since(w.heardAt) >= frame.QuietAfter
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
