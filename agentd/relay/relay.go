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
	// connectToDepot connects to the relay place. Only one call runs at a time.
	connectToDepot(ctx context.Context) (waitingStream, error)
	// dialAgent connects to agentpath.AgentSocket or agentpath.MintSocket.
	dialAgent(ctx context.Context, name string) (net.Conn, error)
	// reasonToExit returns why the relay must end now, or nil.
	reasonToExit() *exitReason
}

// waitingStream is a depot.PendingRelay.
type waitingStream interface {
	AwaitPeer(ctx context.Context) (net.Conn, error)
}

// exitReason says why a relay ends.
type exitReason struct {
	code    int
	message string
}

func (e *exitReason) Error() string { return e.message }

type relay struct {
	sessionID string
	lifetime  time.Duration
	sshConfig *ssh.ServerConfig
	host      machine
	log       io.Writer

	mu         sync.Mutex
	activeUses int
	lastUsedAt time.Time
}

// run returns when the relay has ended and all its streams are closed.
func (r *relay) run(ctx context.Context) *exitReason {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	r.lastUsedAt = time.Now()
	var watching sync.WaitGroup
	watching.Go(func() { end(r.awaitExitReason(ctx)) })
	r.acceptStreams(ctx, end)
	watching.Wait()
	if e, isExitReason := errors.AsType[*exitReason](context.Cause(ctx)); isExitReason {
		return e
	}
	return &exitReason{0, "it received a signal"}
}

// awaitExitReason returns why the relay must end.
func (r *relay) awaitExitReason(ctx context.Context) error {
	began := time.Now()
	for {
		if objection := r.host.reasonToExit(); objection != nil {
			return objection
		}

		// Only the wall clock counts the time in which the machine sleeps, and only the other one cannot be set back.
		if max(time.Since(began), time.Since(began.Round(0))) >= r.lifetime {
			return &exitReason{0, "it reached its time limit"}
		}
		if r.unusedFor() >= wire.RelayIdleTimeout {
			return &exitReason{0, "it was idle"}
		}
		if !backoff.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

// beginUse keeps the relay open until done() is called.
func (r *relay) beginUse() (done func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.activeUses++
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.activeUses--
		r.lastUsedAt = time.Now()
	}
}

func (r *relay) unusedFor() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.activeUses > 0 {
		return 0
	}
	return time.Since(r.lastUsedAt)
}

// acceptStreams keeps one stream waiting at the depot, and serves those that are joined.
func (r *relay) acceptStreams(ctx context.Context, end context.CancelCauseFunc) {
	var serving sync.WaitGroup
	defer serving.Wait()

	slots := make(chan struct{}, maxConnections)
	delays := backoff.Delays{First: 100 * time.Millisecond, Limit: 3 * time.Second}
	giveUp := time.Now().Add(firstConnectTimeout)

	arrived, logged := false, ""
	for ctx.Err() == nil {
		w, err := r.host.connectToDepot(ctx)
		if err != nil && !arrived && time.Now().After(giveUp) {
			end(exitReasonForDialError(err))
			return
		}

		var stream net.Conn
		if err == nil {
			arrived = true
			stream, err = w.AwaitPeer(ctx)
		}
		if err != nil {
			if err.Error() != logged && ctx.Err() == nil {
				logged = err.Error()
				fmt.Fprintf(r.log, "%s; trying again\n", logged)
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
			if !r.newServer().serve(ctx, stream) {
				backoff.Sleep(ctx, unauthenticatedDelay)
			}
			<-slots
		})
	}
}

// exitReasonForDialError returns the exit reason of a relay whose depot the machine has never reached.
func exitReasonForDialError(err error) *exitReason {
	switch {
	case errors.Is(err, depot.ErrPinMismatch):
		return &exitReason{wire.ExitRelayPin, err.Error()}
	case errors.As(err, new(*depot.Refusal)):
		return &exitReason{wire.ExitRelayRefused, err.Error()}
	}
	return &exitReason{wire.ExitRelayNoDepot, err.Error()}
}
