package server

import (
	"crypto/tls"
	"errors"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/alpn"
	"fleet.example/fleet/core/protocol/cahint"
)

// handshakeLimiter limits concurrent TLS handshakes, so that a wave of reconnecting machines does not delay
// everything else (R19).
//
// A handshake costs several times as much as a check-in, and the plane cannot answer 503 until the handshake is
// done. Each handshake therefore waits for a slot. If the queue is full, the plane closes the connection, and
// the machine backs off as in an outage. A slot is held from the client's hello until the plane begins to
// write its reply. That span includes no network I/O, so a slow client cannot tie up a slot.
//
// Users have separate slots and are never refused. The plane recognizes them by ALPN (see callerOf), which affects
// only fairness and grants no rights.
type handshakeLimiter struct {
	slots         chan struct{} // semaphore with one element for each occupied slot
	waiting       atomic.Int64
	maxWaiting    int64  // maximum number of queued handshakes
	onShed        func() // called for each refused connection
	peopleLimiter *handshakeLimiter
}

// handshakeWait is the longest wait for a slot. agentd gives up on a handshake after ten seconds.
const handshakeWait = 5 * time.Second

var errTooManyHandshakes = errors.New("too many handshakes")

// newHandshakeLimiter returns the handshake queue for machines, with a separate queue for people inside it. At most a
// quarter of the plane's connections can wait in the queue for machines.
func newHandshakeLimiter(connections int, shed func()) *handshakeLimiter {
	turns := 2 * runtime.GOMAXPROCS(0)
	people := &handshakeLimiter{slots: make(chan struct{}, turns), maxWaiting: int64(connections)}
	return &handshakeLimiter{slots: make(chan struct{}, turns), peopleLimiter: people, maxWaiting: int64(min(1024, connections/4)), onShed: shed}
}

// callerKind is the kind of client that a TLS hello announces.
type callerKind int

const (
	userCaller callerKind = iota // fleet, a browser, curl or a health check
	machineCaller
	// unclearCaller is an agent or a fleet from 0.1.0-1614 to 0.1.0-2740, which send the same hello. Nearly all of them are
	// machines, so they wait with the machines. They are never refused, because a user's command would fail.
	unclearCaller
)

func callerOf(protocols []string) callerKind {
	switch {
	case len(protocols) == 0, slices.Contains(protocols, alpn.Machine):
		return machineCaller
	case slices.ContainsFunc(protocols, cahint.IsALPNHint) && !slices.Contains(protocols, alpn.User):
		return unclearCaller
	}
	return userCaller
}

// admit waits for a handshake slot. It is installed as tls.Config.GetConfigForClient only to hook into the
// handshake, and always returns a nil configuration.
func (h *handshakeLimiter) admit(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	d, ok := hello.Conn.(*guardedConn)
	if !ok {
		return nil, nil
	}

	d.takeHello() // the connection stays with the plane
	who := callerOf(hello.SupportedProtos)
	limit := h.peopleLimiter.maxWaiting
	switch who {
	case userCaller:
		d.isPerson.Store(true)
		h = h.peopleLimiter
	case machineCaller:
		limit = h.maxWaiting
	}

	if !h.awaitSlot(limit) {
		if who != machineCaller {
			return nil, nil
		}
		h.onShed()
		d.Close() // send no TLS alert, because the machine could conclude that its certificate was refused
		return nil, errTooManyHandshakes
	}

	d.heldSlotLimiter.Store(h)
	// Let other goroutines run first. Otherwise, handshakes would queue in the scheduler, without a limit.
	runtime.Gosched()
	return nil, nil
}

// awaitSlot waits for a slot and reports whether it got one. It does not wait behind "limit" or more others.
func (h *handshakeLimiter) awaitSlot(limit int64) bool {
	select {
	case h.slots <- struct{}{}:
		return true
	default:
	}
	defer h.waiting.Add(-1)

	if h.waiting.Add(1) > limit {
		return false
	}

	select {
	case h.slots <- struct{}{}:
		return true
	case <-time.After(handshakeWait):
		return false
	}
}

// releaseHandshakeSlot releases the connection's handshake slot, if it holds one.
func (c *guardedConn) releaseHandshakeSlot() {
	if h := c.heldSlotLimiter.Load(); h != nil && c.heldSlotLimiter.CompareAndSwap(h, nil) {
		<-h.slots
	}
}
