package session

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/system/durable"
)

// An unfinished session (see shim.IsUnfinished) appears to be running to every caller, even while it has no session host.
// The Manager gives it a new one, which appends to the same output.

const (
	// continueDelay is the shortest time between two attempts to continue a session.
	continueDelay = 2 * time.Second
	// maxContinued is how often one agentd process continues a session. Without a boot in between, that is necessary only
	// if something keeps killing the carrier.
	maxContinued = 10
)

// stateOf is like shim.HostStateOf, but takes an unfinished session for alive.
func stateOf(dir string) shim.HostState {
	if shim.IsUnfinished(dir) { // first, because a session host can finish and exit in between
		return shim.StateAlive
	}
	return shim.HostStateOf(dir)
}

// UnfinishedIDs returns the IDs of the sessions that only an agent with phases can bring to their end.
func (m *Manager) UnfinishedIDs() (unfinished []string) {
	ids, err := m.ids()
	if err != nil {
		m.Log.Warn("cannot find the unfinished orders", "error", err)
	}
	for _, id := range ids {
		if shim.IsUnfinished(m.dirOf(id)) {
			unfinished = append(unfinished, id)
		}
	}
	return unfinished
}

// ContinueUnfinished takes care of the unfinished sessions of an earlier agentd. Call it once, before the first CreateForOrder.
// recorded() reports whether Order.BeforeCreate has succeeded for a session. If not, the session has never started, and
// ContinueUnfinished removes it. A session that has a phase continues in any case, because the record may be lost.
func (m *Manager) ContinueUnfinished(recorded func(id string) bool) {
	for _, id := range m.UnfinishedIDs() {
		if recorded(id) || shim.ReadPhase(m.dirOf(id)) != "" {
			m.background.Go(func() { m.superviseUnfinished(id) })
		} else if err := m.remove(id); err != nil {
			m.Log.Warn("cannot remove session", "session", id, "error", err)
		}
	}
}

// startWithCarrier starts a session with a carrier. It calls o.BeforeCreate only when the session is on the disk, so that no order
// is recorded which could not continue.
func (m *Manager) startWithCarrier(ctx context.Context, r record, cfg *shim.Config, o Order) error {
	dir, err := m.createDirWithRecord(r)
	if err != nil {
		return err
	}

	if o.HasPhases && m.isInFallback(dir) { // a reboot empties the reserve
		err = syscall.ENOSPC
	} else {
		err = shim.PersistAsUnfinished(dir, cfg)
	}
	if err == nil && o.BeforeCreate != nil {
		err = o.BeforeCreate()
	}
	if err != nil {
		m.remove(r.ID) // if this fails, the next agentd removes it
		return err
	}

	m.configureForCarrier(cfg)
	cfg.SessionDir = dir
	m.logStartActivity(ctx, r)
	err = m.startInDir(ctx, cfg)
	m.logFailedStartActivity(r.ID, err)
	m.updateLastStartFailure(err)
	m.background.Go(func() { m.superviseUnfinished(r.ID) }) // also after ErrHostStateUnknown
	return err
}

// configureForCarrier makes the carrier of this version start the command. The carrier reads the script from shim.SavedConfigFile.
func (m *Manager) configureForCarrier(cfg *shim.Config) {
	cfg.CarrierPath = filepath.Join(filepath.Dir(m.ShimPath), "agentd")
	cfg.RuntimeDir = m.RuntimeDir
	cfg.Script = nil
}

// superviseUnfinished gives the session a session host whenever it lacks one, until it is finished or the Manager shuts down.
func (m *Manager) superviseUnfinished(id string) {
	dir := m.dirOf(id)
	var tried time.Time
	continued := 0

	warned := false
	for shim.IsUnfinished(dir) {
		if shim.HostStateOf(dir) == shim.StateGone && time.Since(tried) >= continueDelay {
			tried = time.Now()
			switch err := m.tryContinueUnfinished(id, continued); {
			case err == nil:
				m.Log.Info("session continues", "session", id)
				continued++
			case errors.Is(err, errContinueLater):
			case errors.Is(err, errCannotContinue), len(shim.ReadStopCauses(dir)) > 1:
				m.abandonUnfinished(id, err)
				return
			case !warned:
				m.Log.Warn("cannot continue session; trying again", "session", id, "error", err)
				warned = true
			}
		}

		if !m.sleepAndCheckRunning(id) {
			return
		}
	}
}

var (
	errContinueLater  = errors.New("sessions cannot be resumed right now")
	errCannotContinue = errors.New("the order's process keeps exiting, or its session files are damaged")
)

func (m *Manager) tryContinueUnfinished(id string, continued int) error {
	dir := m.dirOf(id)
	mustDelay := m.MustDelayUnfinished != nil && m.MustDelayUnfinished()
	if mustDelay || !shim.IsUnfinished(dir) {
		return errContinueLater
	}

	cfg, err := shim.ReadSavedConfig(dir)
	if _, transient := errors.AsType[syscall.Errno](err); transient {
		return err
	}

	r, unreadable := m.load(id)
	if err != nil || unreadable != nil || continued == maxContinued {
		return errCannotContinue
	}

	os.Remove(filepath.Join(dir, shim.ShutdownFile))
	m.configureForCarrier(cfg)
	cfg.ContinuesUnfinished = true
	cfg.SessionDir = dir
	cfg.Cwd = "/" // the command's directory may not be mounted yet
	cfg.Socket = m.socketOf(dir)
	cfg.CgroupDir = m.cgroupOf(id)
	if r.HostSocket != cfg.Socket { // the runtime directory has moved
		r.HostSocket = cfg.Socket
		text, _ := json.Marshal(r)                                     // never fails: it was read from JSON
		durable.WriteFile(filepath.Join(dir, recordFile), text, 0o600) // only clients need it
	}

	return m.assignToHost(context.Background(), cfg)
}

// abandonUnfinished ends an unfinished session without a result.
func (m *Manager) abandonUnfinished(id string, why error) {
	m.Log.Error("cannot continue session", "session", id, "error", why)
	os.Remove(filepath.Join(m.dirOf(id), shim.ShutdownFile))
	if err := durable.Remove(filepath.Join(m.dirOf(id), shim.SavedConfigFile)); err != nil {
		m.Log.Warn("cannot end session", "session", id, "error", err)
	}
	m.onSessionEnded(id, true)
}

// requestCarrierStop passes a request to stop on to the carrier of an unfinished session. It returns false if the session is
// not unfinished, and must be cut off like any other.
//
// A carrier that begins an ordinary command removes shim.SavedConfigFile and then looks for requests. requestCarrierStop
// does the same in the opposite sequence, so one of the two sees the other.
func (m *Manager) requestCarrierStop(id, cause string, at time.Time) (asked bool, err error) {
	dir := m.dirOf(id)
	if !shim.IsUnfinished(dir) {
		return shim.HasMarker(dir, shim.ResultFile), nil // the order has ended, and its processes must stay
	}
	err = shim.RecordStopRequest(dir, cause, at)
	if !shim.IsUnfinished(dir) {
		return shim.HasMarker(dir, shim.ResultFile), nil
	}
	return true, err
}
