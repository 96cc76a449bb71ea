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
	sleptAfter = frame.HeartbeatInterval + 5*time.Second
)

// Payloads of Ping. An empty one confirms a signal.
const (
	pingProbe     = "probe"
	pingInputSent = "input"
)

// keysWaitNotice is part of each notice about a stall.
const keysWaitNotice = "keys are waiting"

type keystrokeState int

const (
	keyAnswered keystrokeState = iota
	keyUnanswered
	keyProbed
	keyLost
)

// stallDetector notices when one connection stops answering keys. It is safe for concurrent use. A nil stallDetector does nothing.
type stallDetector struct {
	follower        *sessionFollower
	startedAt       time.Time
	escalationTimer *time.Timer

	mu                  sync.Mutex
	state               keystrokeState
	isWritingToTerminal bool      // a frame is being written to the terminal, which can block
	lastActivityAt      time.Time // the last frame, key or heartbeat
	silentSince         time.Time // when an answer became due; zero if none is
	workstationSlept    bool      // this computer has slept since the last frame
}

// wallClock returns the time without its monotonic reading, which stops while the computer sleeps.
func wallClock() time.Time { return time.Now().Round(0) }

func newStallDetector(f *sessionFollower) *stallDetector {
	if f.Keyboard == nil {
		return nil
	}
	now := wallClock()
	w := &stallDetector{follower: f, startedAt: now, lastActivityAt: now, escalationTimer: time.NewTimer(probeAfter)}
	w.escalationTimer.Stop()
	return w
}

// recordFrameReceived records that a frame has arrived.
func (w *stallDetector) recordFrameReceived() {
	if w == nil {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	if w.state == keyLost {
		w.follower.input.setStalled(false)
		w.follower.notifyConnectionChange(true)
		w.follower.Keyboard.OnConnRecovered()
	}

	w.state = keyAnswered
	w.isWritingToTerminal = true
	w.silentSince = time.Time{}
	w.workstationSlept = false
}

// recordAwaitingFrame records that the client waits for the next frame.
func (w *stallDetector) recordAwaitingFrame() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isWritingToTerminal = false
	w.lastActivityAt = wallClock()
}

// startMeasuringSilence starts measuring a silence. The caller holds the mutex.
func (w *stallDetector) startMeasuringSilence() {
	if w.isWritingToTerminal {
		return
	}
	now := wallClock()
	if now.Sub(w.lastActivityAt) > sleptAfter {
		w.workstationSlept = true
		w.silentSince = w.lastActivityAt
	} else if w.silentSince.IsZero() {
		w.silentSince = now
	}
	w.lastActivityAt = now
}

// appendHeartbeat asks for an answer, so that an idle session is not mistaken for a silent connection.
func (w *stallDetector) appendHeartbeat(buf []byte) []byte {
	if w == nil {
		return buf
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.startMeasuringSilence()
	return frame.Append(buf, frame.Ping, []byte(pingProbe))
}

var errSlept = errors.New("this computer was asleep")

// recordKeystroke starts the wait for an answer. It returns errSlept if the key needs a new connection, which shows whether
// the user missed output.
func (w *stallDetector) recordKeystroke() error {
	if w == nil {
		return nil
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	w.startMeasuringSilence()
	if w.workstationSlept {
		return errSlept
	}

	if w.state == keyAnswered && !w.isWritingToTerminal {
		w.state = keyUnanswered
		w.escalationTimer.Reset(probeAfter)
	}

	return nil
}

// endedConn describes the connection, which has just ended.
func (w *stallDetector) endedConn() endedConn {
	if w == nil {
		return endedConn{}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.startMeasuringSilence()
	return endedConn{startedAt: w.startedAt, silentSince: w.silentSince, endedAt: wallClock()}
}

// escalationDue delivers when probeOrReportLost must be called.
func (w *stallDetector) escalationDue() <-chan time.Time {
	if w == nil {
		return nil
	}
	return w.escalationTimer.C
}

// probeOrReportLost takes the next step for an unanswered key. It can append a frame to buf.
func (w *stallDetector) probeOrReportLost(buf []byte) []byte {
	w.mu.Lock()
	defer w.mu.Unlock()

	switch w.state {
	case keyUnanswered:
		w.state = keyProbed
		w.escalationTimer.Reset(lostAfter - probeAfter)
		return frame.Append(buf, frame.Ping, []byte(pingProbe))
	case keyProbed:
		w.state = keyLost
		w.follower.input.setStalled(true)
		w.follower.Keyboard.notifyStalled(w.silentSince)
		w.follower.notifyConnectionChange(false)
		w.follower.notifyUser("connection lost (no answer); " + keysWaitNotice)
	}

	return buf
}
