package session

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/agentd/compat"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
)

// shutdownGrace is how long a person's sessions can delay a shutdown.
const shutdownGrace = 5 * time.Second

// exitKilled is the exit code that a shell reports after SIGKILL.
const exitKilled = 137

// pollInterval is how often agentd polls a session whose end no pipe announces.
const pollInterval = 250 * time.Millisecond

// Outcome says how far a session has come.
type Outcome struct {
	State    string // wire.SessionRunning, SessionExited, SessionGone or SessionUnclear
	ExitCode int    // the command's own exit code, if State is wire.SessionExited; it can be 0 after a cut-off
	// CutOffCause is "", or a cause such as wire.OrderTimedOut. It can be set while the session still runs. For an order
	// with phases, it can also be a code such as wire.OrderUndone.
	CutOffCause string
	// HasUnkillableProcesses means that the job was cut off, but SIGKILL has not ended all its processes. The session runs until
	// they are gone.
	HasUnkillableProcesses bool
	Phase                  string // see wire.OrderRecord.Phase
	DownloadProgress       wire.OrderDownload
}

// Outcome returns the outcome of a session. Unlike Get, it does not ask the session host.
func (m *Manager) Outcome(id string) Outcome {
	dir := m.dirOf(id)
	starting := m.isStarting(id)
	state := stateOf(dir)
	exit, err := shim.ReadExit(dir)
	o := Outcome{CutOffCause: shim.ReadCutOff(dir)} // read last, because it is written before the exit record

	result, carried := shim.ReadResult(filepath.Join(dir, shim.ResultFile))
	hasEnded := err == nil || state == shim.StateGone
	switch {
	case carried && hasEnded: // the carrier's result counts, however its process has ended
		return Outcome{State: wire.SessionExited, ExitCode: result.ExitCode, CutOffCause: result.CauseCode, Phase: result.FailedPhase}
	case err == nil:
		o.State, o.ExitCode = wire.SessionExited, exit.Code
		if o.CutOffCause == "" && exit.Signal != "" && shim.HasMarker(dir, shim.ShutdownFile) {
			o.CutOffCause = wire.OrderShutDown
		}
	case starting || state == shim.StateAlive:
		o.State = wire.SessionRunning
		o.HasUnkillableProcesses = shim.HasMarker(dir, shim.SurvivorsFile)
		o.Phase = shim.ReadPhase(dir)
		if o.Phase == wire.PhaseDownload {
			o.DownloadProgress = shim.ReadDownloadStatus(dir, shim.ProgressFile)
		}
	case state == shim.StateUnknown:
		o.State = wire.SessionUnclear
	case shim.HasMarker(dir, shim.ShutdownFile) && !m.isNonOrderSession(id): // the shutdown killed the session host together with the command
		o.State, o.ExitCode = wire.SessionExited, exitKilled
		if o.CutOffCause == "" {
			o.CutOffCause = wire.OrderShutDown
		}
	default:
		o.State = wire.SessionGone
	}

	return o
}

// isNonOrderSession reports whether a session is known to have no order. Only an order needs an exit code where none was recorded.
func (m *Manager) isNonOrderSession(id string) bool {
	r, err := m.load(id)
	return err == nil && r.OrderID == ""
}

// OrderWarning returns wire.OrderRecord.Warning for the session of an order that has ended.
func (m *Manager) OrderWarning(id string) string {
	result, _ := shim.ReadResult(filepath.Join(m.dirOf(id), shim.ResultFile))
	return result.Warning
}

// FinalDownloadStatus returns wire.OrderRecord.DownloadedTotal for the session of an order that has ended.
func (m *Manager) FinalDownloadStatus(id string) *wire.OrderDownload {
	if d := shim.ReadDownloadStatus(m.dirOf(id), shim.DownloadedFile); d.SizeBytes > 0 {
		return &d
	}
	return nil
}

// Signal sends a signal to a session. `name` is the signal's name without SIG, such as TERM. A signal that asks a
// program to end (see shim.IsTerminationSignal) goes to the whole job, and cuts it off with the cause wire.OrderKilled. Any other
// signal goes to the command's process group. The error can wrap ErrNotFound, ErrEnded, ErrHostStateUnknown or ErrBadSignal.
func (m *Manager) Signal(ctx context.Context, id, name string) error {
	r, err := m.awaitStartAndLoad(ctx, id)
	if err != nil {
		return err
	}

	switch {
	case shim.IsTerminationSignal(name):
		if asked, err := m.requestCarrierStop(id, wire.OrderKilled, time.Now()); asked {
			return err
		}
		return m.recordCauseAndSignal(ctx, r, wire.OrderKilled, name)
	case shim.IsUnfinished(m.dirOf(id)):
		return fmt.Errorf("%w: a multi-phase order only accepts signals that terminate it", ErrBadSignal)
	}

	return m.sendSignal(ctx, r, name)
}

// StopOrder carries out a request to stop an order. An unfinished session decides itself what that means, and counts the
// requests by the times at which they were signed. Any other session is terminated.
func (m *Manager) StopOrder(ctx context.Context, id string, signedAt time.Time) error {
	if asked, err := m.requestCarrierStop(id, wire.OrderStopped, signedAt); asked {
		return err
	}
	return m.Terminate(ctx, id)
}

// Terminate ends the whole job of a session with the cause wire.OrderStopped. The job gets SIGTERM at once, and
// SIGKILL after shim.KillAfter, even if agentd restarts in between. Terminate does not wait for the end. It has no
// effect on a session that has ended or is being terminated. The error can wrap ErrNotFound or ErrHostStateUnknown.
func (m *Manager) Terminate(ctx context.Context, id string) error {
	r, err := m.awaitStartAndLoad(ctx, id)
	if err != nil {
		return err
	}

	if _, underway := m.terminatingIDs.LoadOrStore(id, struct{}{}); underway {
		return nil
	}
	if err := shim.CreateMarker(m.dirOf(id), shim.StopFile); err != nil {
		m.Log.Warn("cannot record that the session must end", "session", id, "error", err)
	}

	if err := m.recordCauseAndSignal(ctx, r, wire.OrderStopped, "TERM"); err != nil && !errors.Is(err, ErrBadSignal) {
		m.terminatingIDs.Delete(id)
		if errors.Is(err, ErrEnded) {
			return nil
		}
		return err
	}

	m.background.Go(func() { m.killAfterGrace(r) })
	return nil
}

// recordCauseAndSignal records the cause and sends the signal. The cause is recorded first, because the job can end at once. The
// session host records a cause too, but an older one does not.
func (m *Manager) recordCauseAndSignal(ctx context.Context, r *record, cause, signal string) error {
	dir := m.dirOf(r.ID)
	if m.Outcome(r.ID).State == wire.SessionExited {
		return ErrEnded
	}

	first, err := shim.RecordCutOff(dir, cause)
	if err != nil {
		m.Log.Warn("cannot record why the session is ended", "session", r.ID, "error", err)
	}

	err = m.sendSignal(ctx, r, signal)
	refused := errors.Is(err, ErrBadSignal) && cause == wire.OrderKilled // no process got the signal, and none follows
	hadNoEffect := refused || errors.Is(err, ErrEnded)
	if first && hadNoEffect {
		os.Remove(filepath.Join(dir, shim.CutOffFile))
	}

	return err
}

// killAfterGrace finishes Terminate for a released session host, which does not know shim.StopFile.
func (m *Manager) killAfterGrace(r *record) {
	deadline := time.Now().Add(shim.KillAfter)
	if st, err := os.Lstat(filepath.Join(m.dirOf(r.ID), shim.StopFile)); err == nil && st.ModTime().Before(time.Now()) {
		deadline = time.Now().Add(time.Until(st.ModTime().Add(shim.KillAfter)))
	}

	signal := func(name string) bool {
		err := m.sendSignal(context.Background(), r, name) // each request has its own deadline
		refused := errors.Is(err, ErrBadSignal)            // all processes belong to other accounts
		if refused && name == "KILL" {
			shim.CreateMarker(m.dirOf(r.ID), shim.SurvivorsFile)
		}
		return err == nil || refused
	}

	compat.ContinueThenKill(compat.StoppingSession{Signal: signal, PollRunning: func() bool { return m.sleepAndCheckRunning(r.ID) }}, deadline)
	m.terminatingIDs.Delete(r.ID)
}

// sleepAndCheckRunning waits for pollInterval, and reports whether the session may be running. It returns false if the Manager
// shuts down.
func (m *Manager) sleepAndCheckRunning(id string) bool {
	select {
	case <-m.closedChan():
		return false
	case <-time.After(pollInterval):
	}
	state := m.Outcome(id).State
	return state == wire.SessionRunning || state == wire.SessionUnclear
}

// AdoptRunningOrders takes care of the orders' sessions that an earlier agentd has left running: it completes an interrupted
// Terminate, and calls m.OnOrderEnded for each when it ends. Call it once, at the start.
func (m *Manager) AdoptRunningOrders() {
	m.background.Go(func() {
		for _, r := range m.runningOrders() {
			m.background.Go(func() { m.watchAdoptedOrder(r) })
		}
	})
}

func (m *Manager) watchAdoptedOrder(r *record) {
	if shim.HasMarker(m.dirOf(r.ID), shim.StopFile) {
		if err := m.Terminate(context.Background(), r.ID); err != nil {
			m.Log.Warn("cannot end session", "session", r.ID, "error", err)
		}
	}
	for m.sleepAndCheckRunning(r.ID) {
	}
	m.onSessionEnded(r.ID, true)
}

// onSessionEnded is called when a session has ended, and for the running sessions when the Manager shuts down.
func (m *Manager) onSessionEnded(id string, order bool) {
	m.logEndActivity(id)
	m.forgetIfAbandoned(id)
	if order {
		m.cleanUpOrphanedOrder(id)
	}
	if order && m.OnOrderEnded != nil {
		m.OnOrderEnded()
	}
	m.SweepSoon()
}

// PrepareForOSShutdown prepares the running sessions for a shutdown, if underway() says that there is one. agentd must do this,
// because systemd kills the session hosts of a user's service without warning. An order that is killed afterwards has the
// cause wire.OrderShutDown. Under systemd, the other sessions are told to end, and Close waits shutdownGrace for them.
func (m *Manager) PrepareForOSShutdown(underway func(now time.Time) bool) {
	running := m.runningSessions()
	if len(running) == 0 || !underway(time.Now()) {
		return
	}

	for _, r := range running {
		if r.OrderID == "" && !m.CgroupsDelegated { // other systems send SIGTERM themselves, and their signs of a shutdown can be wrong
			continue
		}
		if err := shim.CreateMarker(m.dirOf(r.ID), shim.ShutdownFile); err != nil {
			m.Log.Warn("cannot record that the machine shuts down", "session", r.ID, "error", err)
		}
		if r.OrderID == "" {
			m.background.Go(func() { m.endForOSShutdown(r) })
		}
	}
}

// endForOSShutdown tells a session to end, and waits until it has ended or shutdownGrace is over.
func (m *Manager) endForOSShutdown(r *record) {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownGrace)
	defer cancel()
	err := m.recordCauseAndSignal(ctx, r, wire.OrderShutDown, "TERM")
	if err == nil && r.PTY { // an interactive shell ignores SIGTERM
		err = m.sendSignal(ctx, r, "HUP")
	}
	if err != nil && !errors.Is(err, ErrEnded) {
		m.Log.Warn("cannot end session", "session", r.ID, "error", err)
	}
	for m.Outcome(r.ID).State == wire.SessionRunning && backoff.Sleep(ctx, pollInterval) {
	}
}

// runningOrders is like runningSessions, but only for the sessions of orders.
func (m *Manager) runningOrders() []*record {
	return slices.DeleteFunc(m.runningSessions(), func(r *record) bool { return r.OrderID == "" })
}

// runningSessions returns the records of the sessions whose session host is or may be alive.
func (m *Manager) runningSessions() (running []*record) {
	ids, err := m.ids()
	if err != nil {
		m.Log.Warn("cannot find the running sessions", "error", err)
	}

	for _, id := range ids {
		if shim.HostStateOf(m.dirOf(id)) == shim.StateGone {
			continue
		}
		if r, err := m.load(id); err == nil {
			running = append(running, r)
		}
	}

	return running
}
