package fanout

import (
	"context"
	"os"
	"sync"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/system/interrupt"
)

// cancelOnSignal returns a context that is canceled by every signal that a session catches. After SIGHUP, for example, a session
// disconnects and frees its slot while its command is still running, so no further machine may start.
func cancelOnSignal(parent context.Context, c *command.Call) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(parent)
	wake := make(chan os.Signal, 1)
	signaled := signalContext{Context: ctx, cancel: cancel, caughtSignals: make(chan os.Signal, 1)}
	stopWaking := c.NotifySignals(wake, interrupt.Signals()...)
	stopCatching := c.NotifySignals(signaled.caughtSignals, interrupt.Signals()...)
	var wg sync.WaitGroup

	wg.Go(func() {
		select {
		case <-wake:
		case <-ctx.Done():
		}
		cancel()
		stopWaking() // a second signal must still terminate a command that hangs
		stopCatching()
	})

	return signaled, func() {
		cancel()
		wg.Wait()
	}
}

// signalContext reports a signal as soon as it is delivered. A session can end before the goroutine that cancels has run.
type signalContext struct {
	context.Context
	cancel        context.CancelFunc
	caughtSignals chan os.Signal // never drained
}

// Err implements context.Context.
func (s signalContext) Err() error {
	if len(s.caughtSignals) > 0 {
		s.cancel()
	}
	return s.Context.Err()
}
