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

// An unfinished session (see shim.Unfinished) runs as far as every caller can tell, also while it has no session host.
// The Manager gives it a new one, which appends to the same output.

const (
	// continueDelay is the shortest time between two attempts to continue a session.
	continueDelay = 2 * time.Second
	// maxContinued is how often one agentd process continues a session. Without a boot in between, that is necessary only
	// if something keeps killing the carrier.
	maxContinued = 10
)

// stateOf is like shim.StateOf, but takes an unfinished session for alive.
func stateOf(dir string) shim.State {
	if shim.Unfinished(dir) { // first, because a session host can finish and exit in between
		return shim.Alive
	}
	return shim.StateOf(dir)
}

// Unfinished returns the IDs of the sessions that only an agent with phases can bring to their end.
func (m *Manager) Unfinished() (unfinished []string) {
	ids, err := m.ids()
	if err != nil {
		m.Log.Warn("cannot find the unfinished orders", "error", err)
	}
	for _, id := range ids {
		if shim.Unfinished(m.dirOf(id)) {
			unfinished = append(unfinished, id)
		}
	}
	return unfinished
}

// Continue takes care of the unfinished sessions of an earlier agentd. Call it once, before the first CreateForOrder.
// recorded() reports whether Order.Begin has succeeded for a session. If not, the session has never started, and Continue
// removes it. A session that has a phase continues in any case, because the record may be lost.
func (m *Manager) Continue(recorded func(id string) bool) {
	for _, id := range m.Unfinished() {
		if recorded(id) || shim.ReadPhase(m.dirOf(id)) != "" {
			m.background.Go(func() { m.keepGoing(id) })
		} else if err := m.remove(id); err != nil {
			m.Log.Warn("cannot remove session", "session", id, "error", err)
		}
	}
}

// startCarried starts a session with a carrier. It calls o.Begin only when the session is on the disk, so that no order
// is recorded which could not continue.
func (m *Manager) startCarried(ctx context.Context, r record, cfg *shim.Config, o Order) error {
	dir, err := m.makeDir(r)
	if err != nil {
		return err
	}

	if o.Phased && m.inReserve(dir) { // a reboot empties the reserve
		err = syscall.ENOSPC
	} else {
		err = shim.Save(dir, cfg)
	}
	if err == nil && o.Begin != nil {
		err = o.Begin()
	}
	if err != nil {
		m.remove(r.ID) // if this fails, the next agentd removes it
		return err
	}

	m.useCarrier(cfg)
	cfg.Dir = dir
	m.recordStart(ctx, r)
	err = m.startIn(ctx, cfg)
	m.recordFailedStart(r.ID, err)
	m.noteStart(err)
	m.background.Go(func() { m.keepGoing(r.ID) }) // also after ErrUnclear
	return err
}

// useCarrier makes the carrier of this version start the command. The carrier reads the script from shim.SavedFile.
func (m *Manager) useCarrier(cfg *shim.Config) {
	cfg.Carrier = filepath.Join(filepath.Dir(m.Shim), "agentd")
	cfg.Runtime = m.Run
	cfg.Script = nil
}

// keepGoing gives the session a session host whenever it lacks one, until it is finished or the Manager shuts down.
func (m *Manager) keepGoing(id string) {
	dir := m.dirOf(id)
	var tried time.Time
	continued := 0

	warned := false
	for shim.Unfinished(dir) {
		if shim.StateOf(dir) == shim.Gone && time.Since(tried) >= continueDelay {
			tried = time.Now()
			switch err := m.continueOnce(id, continued); {
			case err == nil:
				m.Log.Info("session continues", "session", id)
				continued++
			case errors.Is(err, errNotNow):
			case errors.Is(err, errHopeless), len(shim.ReadStops(dir)) > 1:
				m.giveUp(id, err)
				return
			case !warned:
				m.Log.Warn("cannot continue session; trying again", "session", id, "error", err)
				warned = true
			}
		}

		if !m.stillRuns(id) {
			return
		}
	}
}

var (
	errNotNow   = errors.New("sessions cannot be resumed right now")
	errHopeless = errors.New("the order's process keeps exiting, or its session files are damaged")
)

func (m *Manager) continueOnce(id string, continued int) error {
	dir := m.dirOf(id)
	if (m.Halted != nil && m.Halted()) || !shim.Unfinished(dir) {
		return errNotNow
	}

	cfg, err := shim.ReadSaved(dir)
	if _, transient := errors.AsType[syscall.Errno](err); transient {
		return err
	}

	r, unreadable := m.load(id)
	if err != nil || unreadable != nil || continued == maxContinued {
		return errHopeless
	}

	os.Remove(filepath.Join(dir, shim.ShutdownFile))
	m.useCarrier(cfg)
	cfg.Continues = true
	cfg.Dir = dir
	cfg.Cwd = "/" // the command's directory may not be mounted yet
	cfg.Socket = m.socketOf(dir)
	cfg.Cgroup = m.cgroupOf(id)
	if r.Socket != cfg.Socket { // the runtime directory has moved
		r.Socket = cfg.Socket
		text, _ := json.Marshal(r)                                     // never fails: it was read from JSON
		durable.WriteFile(filepath.Join(dir, recordFile), text, 0o600) // only clients need it
	}

	return m.spawn(context.Background(), cfg)
}

// giveUp ends an unfinished session without a result.
func (m *Manager) giveUp(id string, why error) {
	m.Log.Error("cannot continue session", "session", id, "error", why)
	os.Remove(filepath.Join(m.dirOf(id), shim.ShutdownFile))
	if err := durable.Remove(filepath.Join(m.dirOf(id), shim.SavedFile)); err != nil {
		m.Log.Warn("cannot end session", "session", id, "error", err)
	}
	m.sessionEnded(id, true)
}

// askToStop passes a request to stop on to the carrier of an unfinished session. It returns false if the session is
// not unfinished, and must be cut off like any other.
//
// A carrier that begins an ordinary command removes shim.SavedFile and then looks for requests. askToStop does the same
// in the opposite sequence, so one of the two sees the other.
func (m *Manager) askToStop(id, cause string, at time.Time) (asked bool, err error) {
	dir := m.dirOf(id)
	if !shim.Unfinished(dir) {
		return shim.Marked(dir, shim.ResultFile), nil // the order has ended, and its processes must stay
	}
	err = shim.RecordStop(dir, cause, at)
	if !shim.Unfinished(dir) {
		return shim.Marked(dir, shim.ResultFile), nil
	}
	return true, err
}
