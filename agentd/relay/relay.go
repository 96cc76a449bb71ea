package relay

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
)

const (
	// firstConnectTimeout is how long a machine that has not reached the depot yet keeps trying. The person is waiting.
	firstConnectTimeout = 15 * time.Second
	pollInterval        = time.Second
	maxConnections      = 64
	// unauthenticatedDelay is how long a connection without a login keeps its slot, so that a depot cannot keep the machine busy.
	unauthenticatedDelay = 10 * time.Second
)

// machine is what a relay needs of the machine on which it runs.
type machine interface {
	// arrive connects to the relay place. Only one call runs at a time.
	arrive(ctx context.Context) (waiting, error)
	// dial connects to agentpath.AgentSocket or agentpath.MintSocket.
	dial(ctx context.Context, name string) (net.Conn, error)
	// objection returns why the relay must end now, or nil.
	objection() *exitReason
}

// waiting is a depot.Waiting.
type waiting interface {
	Join(ctx context.Context) (net.Conn, error)
}

// exitReason says why a relay ends.
type exitReason struct {
	exit int
	why  string
}

func (e *exitReason) Error() string { return e.why }

type relay struct {
	session  string
	lifetime time.Duration
	config   *ssh.ServerConfig
	host     machine
	log      io.Writer

	mu       sync.Mutex
	uses     int
	lastUsed time.Time
}

// hold returns when the relay has ended and all its streams are closed.
func (m *relay) hold(ctx context.Context) *exitReason {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	m.lastUsed = time.Now()
	var watching sync.WaitGroup
	watching.Go(func() { end(m.watch(ctx)) })
	m.attend(ctx, end)
	watching.Wait()
	if e, isExitReason := errors.AsType[*exitReason](context.Cause(ctx)); isExitReason {
		return e
	}
	return &exitReason{0, "it received a signal"}
}

// watch returns why the relay must end.
func (m *relay) watch(ctx context.Context) error {
	began := time.Now()
	for {
		if objection := m.host.objection(); objection != nil {
			return objection
		}

		// Only the wall clock counts the time in which the machine sleeps, and only the other one cannot be set back.
		if max(time.Since(began), time.Since(began.Round(0))) >= m.lifetime {
			return &exitReason{0, "it reached its time limit"}
		}
		if m.unusedFor() >= wire.RelayIdle {
			return &exitReason{0, "it was idle"}
		}
		if !backoff.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

// use keeps the relay open until done() is called.
func (m *relay) use() (done func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.uses++
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.uses--
		m.lastUsed = time.Now()
	}
}

func (m *relay) unusedFor() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.uses > 0 {
		return 0
	}
	return time.Since(m.lastUsed)
}

// attend keeps one stream waiting at the depot, and serves those that are joined.
func (m *relay) attend(ctx context.Context, end context.CancelCauseFunc) {
	var serving sync.WaitGroup
	defer serving.Wait()

	slots := make(chan struct{}, maxConnections)
	delays := backoff.Delays{First: 100 * time.Millisecond, Limit: 3 * time.Second}
	giveUp := time.Now().Add(firstConnectTimeout)

	arrived, logged := false, ""
	for ctx.Err() == nil {
		w, err := m.host.arrive(ctx)
		if err != nil && !arrived && time.Now().After(giveUp) {
			end(unreached(err))
			return
		}

		var stream net.Conn
		if err == nil {
			arrived = true
			stream, err = w.Join(ctx)
		}
		if err != nil {
			if err.Error() != logged && ctx.Err() == nil {
				logged = err.Error()
				fmt.Fprintf(m.log, "%s; trying again\n", logged)
			}
			delays.Wait(ctx)
			continue
		}

		delays.Reset()
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			stream.Close()
			return
		}

		serving.Go(func() {
			if !m.server().serve(ctx, stream) {
				backoff.Sleep(ctx, unauthenticatedDelay)
			}
			<-slots
		})
	}
}

// unreached returns the exit reason of a relay whose depot the machine has never reached.
func unreached(err error) *exitReason {
	switch {
	case errors.Is(err, depot.ErrPin):
		return &exitReason{wire.ExitRelayPin, err.Error()}
	case errors.As(err, new(*depot.Refusal)):
		return &exitReason{wire.ExitRelayRefused, err.Error()}
	}
	return &exitReason{wire.ExitRelayNoDepot, err.Error()}
}
