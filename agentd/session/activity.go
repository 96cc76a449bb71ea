package session

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/agentd/activitylog"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

// endRecordedFile is an empty file in a session's directory. It says that the activity record has the session's end. A
// crash before its creation only repeats that line.
const endRecordedFile = "end-recorded"

// logStartActivity comes before the start, because the command may end the agent.
func (m *Manager) logStartActivity(ctx context.Context, r record) {
	a := wire.Activity{SessionOrCopyID: r.ID, Kind: wire.ActivitySession, OrderID: r.OrderID, Argv: r.Argv, ArgvCut: r.ArgvCut}
	switch {
	case r.isRelayProcess():
		a.Kind = wire.ActivityRelay
		a.Argv = nil
	case r.OrderID != "":
		a.Kind = wire.ActivityOrder
	case len(r.Argv) == 0:
		a.Argv = []string{r.Argv0}
	}
	m.Activity.Add(ctx, a)
}

// logFailedStartActivity records the end of a session if the error of its start says that it does not exist.
func (m *Manager) logFailedStartActivity(id string, err error) {
	if err != nil && !errors.Is(err, ErrHostStateUnknown) {
		m.Activity.AddEnd(id, time.Now(), activitylog.ResultText(false), nil)
	}
}

// logEndActivity records the end of a session, unless the session still runs or its end is recorded.
func (m *Manager) logEndActivity(id string) {
	dir := m.dirOf(id)
	if m.Activity == nil || shim.HasMarker(dir, endRecordedFile) {
		return
	}

	o := m.Outcome(id)
	if _, err := m.load(id); err != nil { // a sweep has removed the session, so the outcome says nothing
		return
	}

	at := time.Now()
	if exit, err := shim.ReadExit(dir); err == nil {
		at = exit.At.Time
	}

	recorded := false
	switch o.State {
	case wire.SessionExited:
		recorded = m.Activity.AddEnd(id, at, cmp.Or(o.CutOffCause, activitylog.ResultText(o.ExitCode == 0)), &o.ExitCode)
	case wire.SessionGone:
		recorded = m.Activity.AddEnd(id, at, wire.SessionGone, nil)
	}

	if recorded {
		os.WriteFile(filepath.Join(dir, endRecordedFile), nil, 0o600)
	}
}

// LogMissingEndActivity brings the activity record up to date. Nothing announces the end of a session from an earlier agentd.
func (m *Manager) LogMissingEndActivity() {
	ids, _ := m.ids() // a sweep reports the error
	for _, id := range ids {
		m.logEndActivity(id)
	}
}

// StartedBy returns the person who has started a session, and whether an order has started it.
func (m *Manager) StartedBy(id string) (by wire.Actor, isOrder bool) {
	r, err := m.load(id)
	if err != nil {
		return by, false
	}
	return r.StartedBy, r.OrderID != ""
}
