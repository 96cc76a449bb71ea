package agentclient

import (
	"errors"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire/frame"
)

const (
	// probeAfter is how long a key can stay unanswered before the client sends a Ping. Not every key has an echo.
	probeAfter = 2 * time.Second
	// lostAfter is how long after the key the client reports a lost connection.
	lostAfter = 8 * time.Second
	// sleptAfter is the time within which a running client has certainly sent a heartbeat.
	sleptAfter = frame.Heartbeat + 5*time.Second
)

// Payloads of Ping. An empty one confirms a signal.
const (
	pingProbe     = "probe"
	pingInputSent = "input"
)

// keysWait is part of each notice about a stall.
const keysWait = "keys are waiting"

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

	mu          sync.Mutex
	state       keyState
	busy        bool      // a frame is being written to the terminal, which can block
	awakeAt     time.Time // the last frame, key or heartbeat
	silentSince time.Time // when an answer became due; zero if none is
	slept       bool      // this computer has slept since the last frame
}

// wallClock returns the time without its monotonic reading, which stops while the computer sleeps.
func wallClock() time.Time { return time.Now().Round(0) }

func newKeyWatch(f *follower) *keyWatch {
	if f.Keyboard == nil {
		return nil
	}
	now := wallClock()
	w := &keyWatch{f: f, began: now, awakeAt: now, timer: time.NewTimer(probeAfter)}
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
		w.f.input.setStalled(false)
		w.f.connected(true)
		w.f.Keyboard.Recovered()
	}

	w.state = answered
	w.busy = true
	w.silentSince = time.Time{}
	w.slept = false
}

// noteIdle records that the client waits for the next frame.
func (w *keyWatch) noteIdle() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.busy = false
	w.awakeAt = wallClock()
}

// expectAnswer starts measuring a silence. The caller holds the mutex.
func (w *keyWatch) expectAnswer() {
	if w.busy {
		return
	}
	now := wallClock()
	if now.Sub(w.awakeAt) > sleptAfter {
		w.slept = true
		w.silentSince = w.awakeAt
	} else if w.silentSince.IsZero() {
		w.silentSince = now
	}
	w.awakeAt = now
}

// appendHeartbeat asks for an answer, so that an idle session is not mistaken for a silent connection.
func (w *keyWatch) appendHeartbeat(buf []byte) []byte {
	if w == nil {
		return buf
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.expectAnswer()
	return frame.Append(buf, frame.Ping, []byte(pingProbe))
}

var errSlept = errors.New("this computer was asleep")

// noteKey starts the wait for an answer. It returns errSlept if the key needs a new connection, which shows whether the user
// missed output.
func (w *keyWatch) noteKey() error {
	if w == nil {
		return nil
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	w.expectAnswer()
	if w.slept {
		return errSlept
	}

	if w.state == answered && !w.busy {
		w.state = unanswered
		w.timer.Reset(probeAfter)
	}

	return nil
}

// end describes the connection, which has just ended.
func (w *keyWatch) end() endedConn {
	if w == nil {
		return endedConn{}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.expectAnswer()
	return endedConn{began: w.began, silentSince: w.silentSince, ended: wallClock()}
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
		w.f.input.setStalled(true)
		w.f.Keyboard.noteStall(w.silentSince)
		w.f.connected(false)
		w.f.notice("connection lost (no answer); " + keysWait)
	}

	return buf
}
