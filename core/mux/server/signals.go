package server

import (
	"os"
	"slices"
	"sync"
	"syscall"
)

// maxWaiting limits how many signals are kept until the command calls Notify.
const maxWaiting = 4

// signals delivers the signals that a client forwards to the command running on the client's behalf. The zero
// value is ready to use.
type signals struct {
	mu      sync.Mutex
	to      map[chan<- os.Signal][]os.Signal
	waiting []os.Signal // signals received before the first Notify
	hung    bool        // the client is gone, so later calls of Notify send SIGHUP at once
}

// Notify sends the client's signals to the channel until stop() is called. It also sends SIGHUP
// when the client is gone, whether or not sigs contains it. Like package os/signal, it skips a
// channel that is full.
func (s *signals) Notify(to chan<- os.Signal, sigs ...os.Signal) (stop func()) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.to == nil {
		s.to = map[chan<- os.Signal][]os.Signal{}
	}

	s.to[to] = sigs
	for _, sig := range s.waiting {
		if slices.Contains(sigs, sig) {
			offer(to, sig)
		}
	}

	s.waiting = nil
	if s.hung {
		offer(to, syscall.SIGHUP)
	}

	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.to, to)
	}
}

func (s *signals) deliver(sig os.Signal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.to == nil && len(s.waiting) < maxWaiting {
		s.waiting = append(s.waiting, sig)
	}
	for to, sigs := range s.to {
		if slices.Contains(sigs, sig) {
			offer(to, sig)
		}
	}
}

// hangUp sends SIGHUP to all channels, because the client is gone.
func (s *signals) hangUp() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hung = true
	for to := range s.to {
		offer(to, syscall.SIGHUP)
	}
}

func offer(to chan<- os.Signal, sig os.Signal) {
	select {
	case to <- sig:
	default:
	}
}
