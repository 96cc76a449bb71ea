package follow

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/phrase"
)

const (
	// reconnectInterval is the delay between attempts to reconnect to a machine that an order made unreachable, for
	// example by rebooting it.
	reconnectInterval = 2 * time.Second
	// reconnectsAfterEnd is how many attempts follow the end of such an order. The agent can be back before the SSH server.
	reconnectsAfterEnd = 3
)

// printAcrossBoots is like SSHAccess.printOutputFrom. If SSH loses a machine whose order has phases, it keeps trying until the
// order has ended or the machine is silent, because a reboot or an undo is likely to bring the machine back.
func (o SSHOrDepotOutput) printAcrossBoots(ctx context.Context, one *fanout.MachineCall, order string) error {
	at, err := o.Links.printOutputFrom(ctx, one, order, 0)
	hasPhases := false
	mayReconnect := func() bool { return !errors.Is(err, ErrNoSession) && o.Links.hasReached(one.ID) }
	for left := reconnectsAfterEnd; err != nil && left > 0 && mayReconnect(); {
		record, unknown := o.Plane.Order(ctx, one.ID, order)
		hasPhases = hasPhases || record.Phase != ""
		if !hasPhases || record.Silent {
			break
		}
		if unknown != nil || wire.IsEndedOrderState(record.State) {
			left--
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(reconnectInterval):
		}
		at, err = o.Links.printOutputFrom(ctx, one, order, at)
	}

	return err
}

// announcePhase prints a message when an order enters a phase after its script, once per phase. It stays silent if fleet is
// printing the order's output, where the machine announces its phases itself. The plane learns of a phase later, so
// this message would appear out of order.
func (r *watchRun) announcePhase(m *watchedOrder) {
	phase := m.Order.Phase
	if r.printsOutputOf(m) || r.json || r.Report.GroupsOutput() || wire.PhaseRank(phase) <= wire.PhaseRank(wire.PhaseScript) {
		return
	}
	if r.markNoteIfNew("phase " + m.ID + " " + phase) {
		r.notef("fleet: %s: phase %s", r.Report.MachineLabel(m.Machine), phase)
	}
}

// PrintWarningOrPhaseFailure prints what an order's exit code does not show: what happened to a failed change, such as
// being undone, or a successful order's warning. It prints nothing for other orders.
func PrintWarningOrPhaseFailure(c *command.Call, o wire.OrderRecord) {
	if o.Warning != "" && !c.WantsJSON() {
		c.Notef("%s: %s", phrase.QualifiedOrderID(o), describeWarning(o.Warning))
	}
	if o.Unverified && !c.WantsJSON() {
		c.Notef("%s: %s", phrase.QualifiedOrderID(o), unverifiedNote)
	}
	if description := phrase.DescribeOrderFailure(o); description != "" && !c.WantsJSON() {
		failure := fault.New(fault.Failure, o.Code, "%s", description).WithSteps(failedOutputHint(phrase.QualifiedOrderID(o)))
		PrintFailure(c, phrase.QualifiedOrderID(o), failure)
	}
}

// failedOutputHint returns the hint that shows the output of a failed order or batch.
func failedOutputHint(name string) remedy.Step {
	return remedy.Inspect("to see why", "order", "output", name)
}

// printsOutputOf reports whether the user gets the whole output of a target.
func (r *watchRun) printsOutputOf(m *watchedOrder) bool {
	return r.OutputSource != nil && m.missingOutput == nil
}

// exitCause explains the exit code of a target. It has no hint if the output has already shown the cause.
func (r *watchRun) exitCause(m *watchedOrder) fanout.ExitCause {
	cause := fanout.ExitCause{Message: phrase.DescribeOrderFailure(m.Order)}
	if !r.printsOutputOf(m) {
		cause.Hint = failedOutputHint(r.BatchName).Sentence()
	}
	return cause
}

// describeWarning explains wire.OrderRecord.Warning.
func describeWarning(code string) string {
	switch code {
	case wire.WarningCheckNotKept:
		return "warning: the --verify script fails without $FLEET_FILES, so the machine will not use it as a health check for this version"
	case wire.OrderFetchFailed:
		return "warning: the command succeeded, but some --fetch files are missing"
	case wire.WarningDepotUnreachable:
		return "warning: since the change, this machine cannot reach the depot, which it needs for output, files and relayed connections"
	}
	return "warning: " + code
}
