package agentclient

import (
	"context"
	"errors"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire/frame"
)

// signalTimeout is how long a disconnected client holds a signal for the remote command. If there is still no
// connection after that, the signal interrupts the client itself.
const signalTimeout = 5 * time.Second

// pendingSignals holds the signals that the session host has not confirmed.
//
// The invariant: a signal reaches the command, or the client ends with an error. A write can succeed
// on a lost connection, and a Signal frame has no answer. A Ping therefore follows each signal, and
// its Pong confirms the signal. Each new connection repeats the pending signals. If only the Pong is
// lost, the command gets the signal twice.
type pendingSignals struct {
	mu    sync.Mutex
	names []string
}

// recordAndAppend records a signal, and appends its frames to buf.
func (p *pendingSignals) recordAndAppend(buf []byte, name string) []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.names = append(p.names, name)
	return appendSignal(buf, name)
}

// confirmOldest removes the oldest signal.
func (p *pendingSignals) confirmOldest() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.names) > 0 {
		p.names = p.names[1:]
	}
}

// frames returns the frames of all pending signals, or nil.
func (p *pendingSignals) frames() (buf []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, name := range p.names {
		buf = appendSignal(buf, name)
	}
	return buf
}

func appendSignal(buf []byte, name string) []byte {
	return frame.Append(frame.Append(buf, frame.Signal, []byte(name)), frame.Ping, nil)
}

// interruptibleContext handles signals during a connection attempt. The caller closes onItsWay as soon as the request could
// reach the agent. Until then, a signal cancels the returned context immediately. Afterwards, the signal is
// queued for the remote command and cancels the context only after signalTimeout. The caller must call
// finish() after the attempt. It stops signal handling and reports whether a signal canceled the context.
func (f *sessionFollower) interruptibleContext(ctx context.Context, onItsWay <-chan struct{}) (_ context.Context, finish func() bool) {
	ctx, cancel := context.WithCancelCause(ctx)
	done, ended := make(chan struct{}), make(chan struct{})
	go func() { // this goroutine ends when finish() is called
		defer close(ended)
		if f.awaitInterrupt(onItsWay, done) {
			cancel(ErrInterrupted)
		}
	}()

	return ctx, func() bool {
		close(done)
		<-ended
		interrupted := errors.Is(context.Cause(ctx), ErrInterrupted)
		cancel(nil)
		return interrupted
	}
}

// awaitInterrupt reports whether a signal interrupts the client before "done" is closed.
func (f *sessionFollower) awaitInterrupt(onItsWay, done <-chan struct{}) bool {
	for {
		var late <-chan time.Time
		if f.pendingSignals.frames() != nil {
			if f.pendingSignalDeadline.IsZero() {
				f.pendingSignalDeadline = time.Now().Add(signalTimeout)
			}
			late = time.After(time.Until(f.pendingSignalDeadline))
		}

		select {
		case <-done:
			return false
		case <-late:
			return true
		case sig := <-f.Signals:
			select {
			case <-onItsWay:
				f.pendingSignals.recordAndAppend(nil, sig)
			default:
				return true
			}
		}
	}
}
