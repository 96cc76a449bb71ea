package phrase

import (
	"cmp"

	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
)

// DescribeOrderFailure says why an order has failed, and what has become of its change. It returns "" if the exit code says all.
func DescribeOrderFailure(o wire.OrderRecord) string {
	switch {
	case o.Code == wire.OrderFetchFailed:
		return "some --fetch files are missing or unreadable"
	case o.Phase == "" || o.Code == "":
		return ""
	case o.Code == wire.OrderUndone:
		return "undone, because " + describeFailureCause(o)
	case o.Code == wire.OrderUndoFailed:
		return describeFailureCause(o) + ", and the undo or its verification failed too, so the machine may be in any state"
	case o.Code == wire.OrderUnverified:
		return describeFailureCause(o) + "; the change was not reverted because the order has no --undo"
	}

	return o.Code + " in the " + o.Phase + " phase"
}

func describeFailureCause(o wire.OrderRecord) string {
	switch {
	case o.VerifyFailureCause == wire.CauseNoPlane:
		return "the machine did not reach the plane in time"
	case o.VerifyFailureCause == wire.CauseBootLoop:
		return "the machine kept rebooting"
	case o.VerifyFailureCause == wire.CauseVerifyFailed && o.Phase == wire.PhaseSoak:
		return "--verify failed during the soak"
	case o.VerifyFailureCause == wire.CauseVerifyFailed:
		return "--verify failed"
	case o.StopStatus == wire.StopAccepted:
		return "a user cancelled the order"
	case o.Phase == wire.PhaseVerify:
		return "the verification did not succeed"
	}

	return "the " + o.Phase + " did not succeed"
}

// WaitReasonStep explains one element of wire.OrderRecord.WaitsFor, with the command that leads to its remedy. "machine" names
// the order's machine in that command.
func WaitReasonStep(o wire.OrderRecord, reason, machine string) remedy.Step {
	itsBatch := o.Submitter + ":" + cmp.Or(o.Batch, o.ID)
	switch reason {
	case wire.OrderWaitsCheckIn:
		return remedy.Inspect("nothing is blocking the order; the machine will fetch it after its next check-in")
	case wire.CodeBusy, wire.CodeWorkspaceBusy:
		if o.Kind == wire.KindUpdate && o.Alone {
			return remedy.Inspect("the update waits for sessions to exit, unless you repeat it with --now (needs SSH or a current agent); to list them",
				"sessions", machine, "--running")
		}
		return remedy.Inspect("other sessions, such as a forgotten shell, must exit first (fleet kill stops one); to list them", "sessions", machine, "--running")
	case wire.OrderWaitsTurn, wire.OrderWaitsEarlierPaused, wire.CodeOrderAlone, wire.OrderWaitsLaterRelease, wire.OrderWaitsEarlierRelease:
		return remedy.Inspect("another order must finish first; to see it", "order", "ls", "--machine", machine)
	case wire.OrderWaitsCanary, wire.OrderWaitsSlot:
		return remedy.Inspect("other machines in the batch must finish first; to see them", "order", "show", itsBatch)
	case wire.OrderWaitsBatchPaused:
		return remedy.Inspect("the batch is paused, because a machine went silent during its order; to see how to go on", "order", "show", itsBatch)
	case wire.OrderOutdated:
		return remedy.Fix("the machine's name or labels changed after the order was signed; to replace or cancel the order", "release", "sync")
	case wire.OrderWaitsHealth:
		return remedy.Inspect("this version failed its health check, and no machine passes it; to see what to do", "overview")
	case wire.OrderWaitsRollback:
		return remedy.Inspect("the plane's store went back in time, so this order may have been cancelled; to see what to do", "overview")
	case wire.OrderNotBefore:
		return remedy.Inspect("the order is scheduled to start later")
	case wire.OrderOutsideWindow:
		return remedy.Inspect("the order starts in its maintenance window, " + o.Window.String())
	case wire.OrderWindowMissed:
		return remedy.Inspect("it missed a window because the machine was busy or blocked; to look for a forgotten session", "sessions", machine, "--running")
	case wire.Absent, wire.Never, wire.LifecycleStopped, wire.OrderWaitsBoot, wire.OrderShuttingDown:
		return remedy.Inspect("the order will start when the machine is back online; to see its state", "show", machine)
	case wire.CodeDraining:
		return remedy.Fix("a user drained the machine; to undrain it", "undrain", machine)
	}

	if wire.BlocksOrders(reason) {
		return remedy.Inspect("the machine is blocked by "+reason+"; to see how to fix that", "show", machine)
	}

	return remedy.Inspect("the order is waiting for "+reason+"; to see how to fix that", "help", "code", reason)
}
