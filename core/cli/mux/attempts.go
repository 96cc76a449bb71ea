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

// gatherAttemptsFor is how long a shared mux waits for further attempts before it writes.
const gatherAttemptsFor = 2 * time.Second

// attemptLog stores the result of each connection attempt in the machine's link.
//
// Every write replaces the whole links file, so the log batches its writes. A private mux writes once, when it exits. A
// shared mux writes a command's first attempt immediately, and the rest once they stop arriving. Killing the mux loses
// the unwritten attempts, which is harmless because they are only displayed.
type attemptLog struct {
	env     *muxEnv
	private bool

	mu       sync.Mutex
	command  string                                   // the last command whose first attempt was written
	gathered map[string]map[string]localstate.Attempt // by plane and machine
	timer    *time.Timer
}

// record queues the result of a connection attempt. It skips a success if the stored result is already a success.
func (l *attemptLog) record(h mux.Hello, err error) {
	attempt := localstate.Attempt{Last: "ok", At: wire.TimeTextOf(time.Now())}
	switch f := fault.Of(err); {
	case errors.Is(err, context.Canceled):
		return
	case f != nil && f.Exit == fault.HostKey:
		attempt.Last = "host_key_changed"
	case f != nil:
		attempt.Last = "unreachable"
	}

	p, err := l.env.linksOf(h.Plane)
	if err != nil {
		return
	}

	link, linked, _ := p.Links().Get(h.Machine)
	l.mu.Lock()
	defer l.mu.Unlock()

	_, pending := l.gathered[h.Plane][h.Machine]
	if !linked || (!pending && link.LastResult == "ok" && attempt.Last == "ok") {
		return
	}
	if l.gathered == nil {
		l.gathered = map[string]map[string]localstate.Attempt{}
	}
	if l.gathered[h.Plane] == nil {
		l.gathered[h.Plane] = map[string]localstate.Attempt{}
	}

	l.gathered[h.Plane][h.Machine] = attempt
	switch {
	case l.private:
	case h.Command != l.command:
		l.command = h.Command
		l.write()
	case l.timer == nil:
		l.timer = time.AfterFunc(gatherAttemptsFor, l.flush)
	default:
		l.timer.Reset(gatherAttemptsFor)
	}
}

// flush writes the gathered attempts.
func (l *attemptLog) flush() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.write()
}

func (l *attemptLog) write() {
	for plane, attempts := range l.gathered {
		p, err := l.env.linksOf(plane)
		if err == nil {
			err = p.Links().RecordAttempts(context.Background(), attempts) // the write has its own deadline
		}
		if err != nil {
			l.env.Notef("%v", err)
		}
	}
	l.gathered = nil
}
