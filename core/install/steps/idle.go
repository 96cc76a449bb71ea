package steps

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
)

// RequireIdle returns an error with the code CodeDeferred while sessions run or a workspace is being changed (R4).
func (inst *Installation) RequireIdle(ctx context.Context) error {
	st, err := inst.statusAfterSessionsExit(ctx)
	if err != nil {
		return err
	}
	return inst.deferralErrorIfBusy(st)
}

// requireIdleNoTransfers is stricter than RequireIdle: forwards and copies also count. It does not wait for session hosts
// to exit.
func (inst *Installation) requireIdleNoTransfers(ctx context.Context) error {
	st, err := inst.AgentStatus(ctx)
	if err != nil {
		return err
	}

	if err := inst.deferralErrorIfBusy(st); err != nil {
		return err
	}

	switch {
	case st.ActiveForwards > 0:
		return fault.New(fault.NotYet, wire.CodeDeferred, "deferred while connections are forwarded through the machine")
	case st.ActiveCopies > 0:
		return fault.New(fault.NotYet, wire.CodeDeferred, "deferred while files are being copied, read or written")
	}

	return nil
}

// requireIdleExceptSessions is like RequireIdle, but accepts sessions that do not run an order.
func (inst *Installation) requireIdleExceptSessions(ctx context.Context) error {
	var list *wire.Sessions
	st, err := inst.statusThenRequest(ctx, func(a Agent) (err error) {
		list, err = a.Sessions(ctx)
		return err
	})
	if err != nil {
		return err
	}

	var work string
	switch {
	case slices.ContainsFunc(list.Sessions, runsOrder):
		work = "an order is running on the machine"
	case st.BusyWorkspaces > 0:
		work = "a workspace is being created, prepared or removed"
	default:
		return nil
	}
	return fault.New(fault.NotYet, wire.CodeDeferred, "deferred while %s", work).
		WithHint("to update once that has finished, run: fleet update %s --now --wait", inst.MachineID)
}

// runsOrder reports whether a session is running an order other than a relayed connection.
func runsOrder(s wire.Session) bool { return isRunning(s) && s.OrderID != "" && s.RelayPerson == "" }

func isRunning(s wire.Session) bool {
	return s.State != wire.SessionExited && s.State != wire.SessionGone
}

const (
	// workTimeout limits awaitIdleExceptSessions. It leaves half of an update order's hour for the update.
	workTimeout      = 30 * time.Minute
	workPollInterval = 3 * time.Second
)

// awaitIdleExceptSessions waits while requireIdleExceptSessions would defer an update. The update's own steps report all errors.
func (inst *Installation) awaitIdleExceptSessions(ctx context.Context, report func(wire.InstallStep)) {
	ctx, cancel := context.WithTimeout(ctx, workTimeout)
	defer cancel()

	err := inst.requireIdleExceptSessions(ctx)
	if HasCode(err, wire.CodeDeferred) {
		report(wire.InstallStep{Name: "idle", Status: "waiting", Detail: fault.Of(err).Msg})
	}
	for HasCode(err, wire.CodeDeferred) && backoff.Sleep(ctx, workPollInterval) {
		err = inst.requireIdleExceptSessions(ctx)
	}
}

func (inst *Installation) deferralErrorIfBusy(st wire.AgentStatus) error {
	switch {
	case st.ActiveSessions > 0:
		return fault.New(fault.NotYet, wire.CodeDeferred, "deferred while %s", describeRunningSessions(st.ActiveSessions)).
			WithHint("fleet sessions %[1]s lists the sessions; to update once they have exited, run: fleet update %[1]s --wait\nto update while they keep running, run: fleet update %[1]s --now", inst.MachineID)
	case st.BusyWorkspaces > 0:
		return fault.New(fault.NotYet, wire.CodeDeferred, "deferred while a workspace is being created, prepared or removed").
			WithHint("to update once that has finished, run: fleet update %s --wait", inst.MachineID)
	}
	return nil
}

// sessionExitTimeout limits how long an update waits for session hosts to exit after their commands have ended.
const sessionExitTimeout = 10 * time.Second

// statusAfterSessionsExit returns agentd's status. agentd counts a session until the session host has saved the exit code,
// which happens shortly after `fleet exec` returns. If the commands of all counted sessions have already ended,
// statusAfterSessionsExit waits for the count to reach 0.
func (inst *Installation) statusAfterSessionsExit(ctx context.Context) (wire.AgentStatus, error) {
	a, err := inst.openAgent(ctx)
	if err != nil {
		return wire.AgentStatus{}, err
	}
	defer a.Close()

	for end := time.Now().Add(sessionExitTimeout); ; {
		st, err := a.Status(ctx)
		if err != nil || st.ActiveSessions == 0 || time.Now().After(end) || !allSessionsEnded(ctx, a) {
			return st, err
		}
		select {
		case <-ctx.Done():
			return st, ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// allSessionsEnded reports whether the commands of all sessions are known to have ended.
func allSessionsEnded(ctx context.Context, a Agent) bool {
	list, err := a.Sessions(ctx)
	return err == nil && !slices.ContainsFunc(list.Sessions, isRunning)
}

// describeRunningSessions returns a sentence with the number of running sessions.
func describeRunningSessions(n int) string {
	if n == 1 {
		return "1 session is running on the machine"
	}
	return fmt.Sprintf("%d sessions are running on the machine", n)
}
