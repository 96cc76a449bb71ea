package mux

import (
	"context"
	"errors"
	"sync"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// attemptFlushDelay is how long a shared mux waits for further attempts before it writes.
const attemptFlushDelay = 2 * time.Second

// connectAttemptLog stores the result of each connection attempt in the machine's link.
//
// Every write replaces the whole links file, so the log batches its writes. A private mux writes once, when it exits. A
// shared mux writes a command's first attempt immediately, and the rest once they stop arriving. Killing the mux loses
// the unwritten attempts, which is harmless because they are only displayed.
type connectAttemptLog struct {
	env          *muxEnv
	isPrivateMux bool

	mu                   sync.Mutex
	lastWrittenCommandID string                                          // the last command whose first attempt was written
	unwrittenByPlane     map[string]map[string]localstate.ConnectAttempt // by plane and machine
	flushTimer           *time.Timer
}

// queueAttempt queues the result of a connection attempt. It skips a success if the stored result is already a success.
func (l *connectAttemptLog) queueAttempt(h mux.Hello, err error) {
	attempt := localstate.ConnectAttempt{Result: "ok", At: wire.TimeTextOf(time.Now())}
	switch f := fault.Of(err); {
	case errors.Is(err, context.Canceled):
		return
	case f != nil && f.ExitStatus == fault.HostKey:
		attempt.Result = "host_key_changed"
	case f != nil:
		attempt.Result = "unreachable"
	}

	p, err := l.env.cachedPlane(h.PlaneURL)
	if err != nil {
		return
	}

	link, linked, _ := p.Links().Get(h.MachineID)
	l.mu.Lock()
	defer l.mu.Unlock()

	_, pending := l.unwrittenByPlane[h.PlaneURL][h.MachineID]
	if !linked {
		return
	}
	if isStillOK := link.LastResult == "ok" && attempt.Result == "ok"; isStillOK && !pending {
		return
	}
	if l.unwrittenByPlane == nil {
		l.unwrittenByPlane = map[string]map[string]localstate.ConnectAttempt{}
	}
	if l.unwrittenByPlane[h.PlaneURL] == nil {
		l.unwrittenByPlane[h.PlaneURL] = map[string]localstate.ConnectAttempt{}
	}

	l.unwrittenByPlane[h.PlaneURL][h.MachineID] = attempt
	switch {
	case l.isPrivateMux:
	case h.CommandID != l.lastWrittenCommandID:
		l.lastWrittenCommandID = h.CommandID
		l.flushLocked()
	case l.flushTimer == nil:
		l.flushTimer = time.AfterFunc(attemptFlushDelay, l.flush)
	default:
		l.flushTimer.Reset(attemptFlushDelay)
	}
}

// flush writes the gathered attempts.
func (l *connectAttemptLog) flush() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flushLocked()
}

func (l *connectAttemptLog) flushLocked() {
	for plane, attempts := range l.unwrittenByPlane {
		p, err := l.env.cachedPlane(plane)
		if err == nil {
			err = p.Links().RecordAttempts(context.Background(), attempts) // the write has its own deadline
		}
		if err != nil {
			l.env.Notef("%v", err)
		}
	}
	l.unwrittenByPlane = nil
}
