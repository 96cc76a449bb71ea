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
func (d *stallDetector) recordFrameReceived() {
	if d == nil {
		return
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	if d.state == keyLost {
		d.follower.input.setStalled(false)
		d.follower.notifyConnectionChange(true)
		d.follower.Keyboard.OnConnRecovered()
	}

	d.state = keyAnswered
	d.isWritingToTerminal = true
	d.silentSince = time.Time{}
	d.workstationSlept = false
}

// recordAwaitingFrame records that the client waits for the next frame.
func (d *stallDetector) recordAwaitingFrame() {
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.isWritingToTerminal = false
	d.lastActivityAt = wallClock()
}

// startMeasuringSilence starts measuring a silence. The caller holds the mutex.
func (d *stallDetector) startMeasuringSilence() {
	if d.isWritingToTerminal {
		return
	}
	now := wallClock()
	if now.Sub(d.lastActivityAt) > sleptAfter {
		d.workstationSlept = true
		d.silentSince = d.lastActivityAt
	} else if d.silentSince.IsZero() {
		d.silentSince = now
	}
	d.lastActivityAt = now
}

// appendHeartbeat asks for an answer, so that an idle session is not mistaken for a silent connection.
func (d *stallDetector) appendHeartbeat(buf []byte) []byte {
	if d == nil {
		return buf
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.startMeasuringSilence()
	return frame.Append(buf, frame.Ping, []byte(pingProbe))
}

var errSlept = errors.New("this computer was asleep")

// recordKeystroke starts the wait for an answer. It returns errSlept if the key needs a new connection, which shows whether
// the user missed output.
func (d *stallDetector) recordKeystroke() error {
	if d == nil {
		return nil
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	d.startMeasuringSilence()
	if d.workstationSlept {
		return errSlept
	}

	if d.state == keyAnswered && !d.isWritingToTerminal {
		d.state = keyUnanswered
		d.escalationTimer.Reset(probeAfter)
	}

	return nil
}

// endedConn describes the connection, which has just ended.
func (d *stallDetector) endedConn() endedConn {
	if d == nil {
		return endedConn{}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.startMeasuringSilence()
	return endedConn{startedAt: d.startedAt, silentSince: d.silentSince, endedAt: wallClock()}
}

// escalationDue delivers when probeOrReportLost must be called.
func (d *stallDetector) escalationDue() <-chan time.Time {
	if d == nil {
		return nil
	}
	return d.escalationTimer.C
}

// probeOrReportLost takes the next step for an unanswered key. It can append a frame to buf.
func (d *stallDetector) probeOrReportLost(buf []byte) []byte {
	d.mu.Lock()
	defer d.mu.Unlock()

	switch d.state {
	case keyUnanswered:
		d.state = keyProbed
		d.escalationTimer.Reset(lostAfter - probeAfter)
		return frame.Append(buf, frame.Ping, []byte(pingProbe))
	case keyProbed:
		d.state = keyLost
		d.follower.input.setStalled(true)
		d.follower.Keyboard.notifyStalled(d.silentSince)
		d.follower.notifyConnectionChange(false)
		d.follower.notifyUser("connection lost (no answer); " + keysWaitNotice)
	}

	return buf
}
