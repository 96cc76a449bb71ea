package server

import (
	"os"
	"slices"
	"sync"
	"syscall"
)

// maxPendingSignals limits how many signals are kept until the command calls Notify.
const maxPendingSignals = 4

// signalRouter delivers the signals that a client forwards to the command running on the client's behalf. The zero
// value is ready to use.
type signalRouter struct {
	mu          sync.Mutex
	subscribers map[chan<- os.Signal][]os.Signal
	pending     []os.Signal // signals received before the first Notify
	hungUp      bool        // the client is gone, so later calls of Notify send SIGHUP at once
}

// Notify sends the client's signals to the channel until stop() is called. It also sends SIGHUP
// when the client is gone, whether or not sigs contains it. Like package os/signal, it skips a
// channel that is full.
func (s *signalRouter) Notify(to chan<- os.Signal, sigs ...os.Signal) (stop func()) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.subscribers == nil {
		s.subscribers = map[chan<- os.Signal][]os.Signal{}
	}

	s.subscribers[to] = sigs
	for _, sig := range s.pending {
		if slices.Contains(sigs, sig) {
			trySend(to, sig)
		}
	}

	s.pending = nil
	if s.hungUp {
		trySend(to, syscall.SIGHUP)
	}

	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.subscribers, to)
	}
}

func (s *signalRouter) deliver(sig os.Signal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.subscribers == nil && len(s.pending) < maxPendingSignals {
		s.pending = append(s.pending, sig)
	}
	for to, sigs := range s.subscribers {
		if slices.Contains(sigs, sig) {
			trySend(to, sig)
		}
	}
}

// hangUp sends SIGHUP to all channels, because the client is gone.
func (s *signalRouter) hangUp() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hungUp = true
	for to := range s.subscribers {
		trySend(to, syscall.SIGHUP)
	}
}

func trySend(to chan<- os.Signal, sig os.Signal) {
	select {
	case to <- sig:
	default:
	}
}
