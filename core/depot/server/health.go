package server

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// healthTimeout is how long the disk and the locks may take before the depot counts as hung.
const healthTimeout = 5 * time.Second

var (
	errHung          = refusal{http.StatusServiceUnavailable, "the depot is hung, or its disk does not respond"}
	errNoSigners     = refusal{http.StatusServiceUnavailable, "the depot cannot read its signers or member lists"}
	errNoConnections = refusal{http.StatusServiceUnavailable, "the depot has reached its connection limit"}
)

// snapshot is the state of a depot that responds.
type snapshot struct {
	space                                wire.DepotSpace
	usedBytes, limitBytes, diskFreeBytes int64
	relayStreams, waitingMachines        int
	fault                                error // why the depot cannot work, or nil
}

// checkHealth succeeds even if the depot is full, because it still relays and serves downloads.
func (s *Server) checkHealth(ctx context.Context) (wire.DepotSpace, error) {
	state, responds := s.awaitSnapshot(ctx)
	if !responds {
		return wire.DepotSpace{}, errHung
	}
	return state.space, state.fault
}

func (s *Server) serveHealth(w http.ResponseWriter, r *http.Request) error {
	space, err := s.checkHealth(r.Context())
	if err != nil {
		return err
	}

	w.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(w).Encode(space)
}

// servePublicHealth omits the space. Its requests take turns, so that a flood of them cannot delay the plane's probe.
func (s *Server) servePublicHealth(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), healthTimeout)
	defer cancel()

	select {
	case s.publicHealthSlot <- struct{}{}:
		defer func() { <-s.publicHealthSlot }()
	case <-ctx.Done():
		return errHung
	}

	if _, err := s.checkHealth(ctx); err != nil {
		return err
	}
	_, err := io.WriteString(w, "ok\n")
	return err
}

// awaitSnapshot takes one snapshot at a time, so that a dead disk blocks only one thread.
func (s *Server) awaitSnapshot(ctx context.Context) (_ snapshot, responds bool) {
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()

	select {
	case s.snapshotSlot <- struct{}{}:
	case <-ctx.Done():
		return snapshot{}, false
	}

	taken := make(chan snapshot, 1)
	go func() { // nobody can wait for a dead disk
		taken <- s.takeSnapshot()
		<-s.snapshotSlot
	}()

	select {
	case state := <-taken:
		return state, true
	case <-ctx.Done():
		return snapshot{}, false
	}
}

// takeSnapshot needs what most requests need: the disk, the signers, and the locks of relays and bells.
func (s *Server) takeSnapshot() snapshot {
	usage := s.slotStore.usage()
	disk := s.slotStore.statDisk()
	state := snapshot{
		space: wire.DepotSpace{
			UsedPercent: usage.UsedPercent(),
			LowOnDisk:   disk.FreeBytes < diskHeadroom(disk.TotalBytes),
			LowOnInodes: usage.LowOnInodes,
		},
		usedBytes:       usage.UsedBytes,
		limitBytes:      usage.LimitBytes,
		diskFreeBytes:   disk.FreeBytes,
		relayStreams:    s.relayPlaces.countStreams(),
		waitingMachines: s.bells.countWaiting(),
	}

	if s.openConns.Load() >= maxConnections {
		state.fault = errNoConnections
	}
	if _, err := s.authorizedKeys(); err != nil {
		state.fault = errNoSigners
	}
	return state
}
