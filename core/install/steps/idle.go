package steps

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// RequireIdle returns an error with the code CodeDeferred while sessions run or a workspace is being changed (R4).
func (inst *Installation) RequireIdle(ctx context.Context) error {
	st, err := inst.settledStatus(ctx)
	if err != nil {
		return err
	}
	return inst.deferForWork(st)
}

// requireUnused is stricter than requireIdle: forwards and copies also count. It does not wait for session hosts
// to exit.
func (inst *Installation) requireUnused(ctx context.Context) error {
	st, err := inst.Status(ctx)
	if err != nil {
		return err
	}
	if err := inst.deferForWork(st); err != nil {
		return err
	}
	switch {
	case st.Forwards > 0:
		return fault.New(fault.NotYet, wire.CodeDeferred, "deferred while connections are forwarded through the machine")
	case st.Copies > 0:
		return fault.New(fault.NotYet, wire.CodeDeferred, "deferred while files are being copied, read or written")
	}
	return nil
}

func (inst *Installation) deferForWork(st wire.AgentStatus) error {
	switch {
	case st.Sessions > 0:
		return fault.New(fault.NotYet, wire.CodeDeferred, "deferred while %s", sessionsRun(st.Sessions)).
			WithHint("fleet sessions %[1]s lists the sessions; to update once they have exited, run: fleet update %[1]s --wait", inst.Machine)
	case st.Workspaces > 0:
		return fault.New(fault.NotYet, wire.CodeDeferred, "deferred while a workspace is being created, prepared or removed").
			WithHint("to update once that has finished, run: fleet update %s --wait", inst.Machine)
	}
	return nil
}

// settleTime limits how long an update waits for session hosts to exit after their commands have ended.
const settleTime = 10 * time.Second

// settledStatus returns agentd's status. agentd counts a session until the session host has saved the exit code,
// which happens shortly after `fleet exec` returns. If the commands of all counted sessions have already ended,
// settledStatus waits for the count to reach 0.
func (inst *Installation) settledStatus(ctx context.Context) (wire.AgentStatus, error) {
	a, err := inst.openAgent(ctx)
	if err != nil {
		return wire.AgentStatus{}, err
	}
	defer a.Close()
	for end := time.Now().Add(settleTime); ; {
		st, err := a.Status(ctx)
		if err != nil || st.Sessions == 0 || time.Now().After(end) || !allEnded(ctx, a) {
			return st, err
		}
		select {
		case <-ctx.Done():
			return st, ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// allEnded reports whether the commands of all sessions are known to have ended.
func allEnded(ctx context.Context, a Agent) bool {
	list, err := a.Sessions(ctx)
	return err == nil && !slices.ContainsFunc(list.Sessions, func(s wire.Session) bool {
		return s.State != wire.SessionExited && s.State != wire.SessionGone
	})
}

// sessionsRun returns a sentence with the number of running sessions.
func sessionsRun(n int) string {
	if n == 1 {
		return "1 session is running on the machine"
	}
	return fmt.Sprintf("%d sessions are running on the machine", n)
}
