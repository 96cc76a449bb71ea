package session

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"time"

	"fleet.example/fleet/agentd/outputspool"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

// Order holds the extra settings, beyond wire.SessionRequest, for a session that runs an order.
type Order struct {
	ID      string
	Stdin   []byte        // the command's standard input; requires wire.SessionRequest.OpenStdin
	Timeout time.Duration // the command's time limit, or 0 for no limit
	// RunsAlone means that no other session is allowed to run at the same time.
	RunsAlone bool
	// Repair lets the session start beside an order that runs alone, and beyond the limit of sessions. It overrides
	// RunsAlone.
	Repair bool
	// Script, if it is not empty, is run with its #! line, or else with sh. The request's Argv then holds the script's
	// name and its arguments. The script is stored in the session's directory until the session ends.
	Script []byte
	// UploadCheckpoint, if it is not empty, is stored as shim.UploadFile before the command starts.
	UploadCheckpoint []byte
	// CarrierPlan, if it is not empty, is stored as shim.CarryFile, and makes agentd's carrier start the command.
	CarrierPlan []byte
	// HasPhases means that the session must survive a boot, so it needs room in the data directory.
	HasPhases bool
	// FlushesOnSuccess is as in shim.Config.
	FlushesOnSuccess bool
	// Relay is set if the session holds a relay.
	Relay *Relay
	// BeforeCreate is called just before the session is created. If it returns an error, the session is not
	// created.
	BeforeCreate func() error
}

// ExclusiveOrderError means that a session cannot start because an order needs exclusive use of the machine. Either such
// an order is already running, or it is trying to start while other sessions run.
type ExclusiveOrderError struct {
	OrderID string // the order that must run alone
}

func (e *ExclusiveOrderError) Error() string {
	return fmt.Sprintf("cannot start now: order %s needs exclusive use of this machine", e.OrderID)
}

// exclusiveOrder identifies an order that needs exclusive use of the machine, and that order's session.
type exclusiveOrder struct{ sessionID, orderID string }

// CreateForOrder is like Create, but starts the session of an order. If the order must run alone and other
// sessions are running, it returns an ExclusiveOrderError.
func (m *Manager) CreateForOrder(ctx context.Context, req wire.SessionRequest, o Order) error {
	_, err := m.create(ctx, req, o)
	return err
}

// checkCanStart returns an error if the new session `id` cannot start beside the running sessions and those in `starting`.
func (m *Manager) checkCanStart(id string, o Order, besideOrder bool, starting map[string]bool) error {
	if o.Repair {
		return nil
	}
	if m.countRunning(starting)+len(starting) >= maxRunning {
		return ErrTooMany
	}
	if besideOrder {
		return nil
	}
	return m.checkOrClaimExclusive(id, o)
}

// checkOrClaimExclusive returns an ExclusiveOrderError if the new session `id` cannot start because either it or a running session
// must run alone. The caller has already added the new session to m.startingIDs.
func (m *Manager) checkOrClaimExclusive(id string, o Order) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	if a := m.exclusiveOrder; a != nil && a.sessionID != id {
		// The order stops excluding other sessions once its exit record exists, even if its session host is still
		// alive, because from then on the order is reported as ended.
		dir := m.dirOf(a.sessionID)
		isAlive := func() bool { return m.startingIDs[a.sessionID] || stateOf(dir) != shim.StateGone }
		if _, err := shim.ReadExit(dir); err != nil && isAlive() {
			return &ExclusiveOrderError{a.orderID}
		}
		m.exclusiveOrder = nil
	}

	if !o.RunsAlone {
		return nil
	}

	// Set m.exclusiveOrder first, and then count the other sessions. A session that starts at the same time
	// therefore either sees m.exclusiveOrder and gives up, or is counted here.
	m.exclusiveOrder = &exclusiveOrder{id, o.ID}
	others := maps.Clone(m.startingIDs)
	delete(others, id)
	m.mu.Unlock()

	running := len(others) + m.countRunning(others)
	m.mu.Lock()
	if running > 0 {
		m.exclusiveOrder = nil
		return &ExclusiveOrderError{o.ID}
	}

	return nil
}

// restoreExclusiveOrRelay looks at a session that existed before this process started, and may still be running. It sets
// m.exclusiveOrder if the session must run alone, and does not count a relay. The caller holds the mutex.
func (m *Manager) restoreExclusiveOrRelay(id string) {
	if stateOf(m.dirOf(id)) == shim.StateGone {
		return
	}
	switch r, err := m.load(id); {
	case err != nil:
	case r.RunsAlone:
		m.exclusiveOrder = &exclusiveOrder{id, r.OrderID}
	case r.isRelayProcess():
		delete(m.maybeAliveIDs, id)
	}
}

// IsIdle reports whether no session is running or starting.
func (m *Manager) IsIdle() bool {
	m.mu.Lock()
	starting := len(m.startingIDs)
	m.mu.Unlock()
	return starting == 0 && m.RunningCount() == 0
}

// PendingUploadDirs returns the directories of the sessions that have a shim.UploadFile, by their IDs.
func (m *Manager) PendingUploadDirs() map[string]string {
	ids, err := m.ids()
	if err != nil {
		m.Log.Warn("cannot find the output that waits for an upload", "error", err)
	}
	dirs := map[string]string{}
	for _, id := range ids {
		if dir := m.dirOf(id); !m.isStarting(id) && shim.HasMarker(dir, shim.UploadFile) {
			dirs[id] = dir
		}
	}
	return dirs
}

// IsOutputComplete reports whether a session's output is complete.
func (m *Manager) IsOutputComplete(id string) bool {
	return isEndedState(m.Outcome(id).State)
}

// OrderOutput returns the output of the latest session that has run an order with this ID, or ErrNotFound. It only
// reads files, so it works beside a running agentd.
func (m *Manager) OrderOutput(order string) (*outputspool.Reader, error) {
	ids, err := m.ids()
	if err != nil {
		return nil, err
	}

	var latest *record
	for _, id := range ids {
		r, err := m.load(id)
		if err != nil || r.OrderID != order {
			continue
		}
		if latest == nil || r.StartedAt.After(latest.StartedAt.Time) {
			latest = r
		}
	}

	if latest == nil || order == "" {
		return nil, ErrNotFound
	}

	return outputspool.Open(filepath.Join(m.dirOf(latest.ID), shim.SpoolDir))
}
