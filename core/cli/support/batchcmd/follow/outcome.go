package follow

import (
	"cmp"
	"slices"
	"strconv"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
)

const unverifiedNote = "the result is unverified, because the agent cannot sign it or fleet does not know its key"

// ExitCode returns the exit code of a finished order. It returns an error if the command did not run or the
// exit code is unknown.
func ExitCode(o wire.OrderRecord) (int, error) {
	if o.State == wire.OrderDone && o.Exit != nil {
		return *o.Exit, nil
	}
	if o.OutcomeLostInRestore() {
		return 0, batch.LostInRestoreError(o)
	}
	if o.Code == wire.OrderUnsigned {
		return 0, unsignedResultError(o)
	}

	code := cmp.Or(o.Code, o.State)
	f := fault.New(fault.Refused, code, "the order %s did not run: it is %s", phrase.QualifiedOrderID(o), phrase.DescribeOrderState(o))
	if o.State == wire.OrderInterrupted || o.State == wire.OrderDone {
		f = fault.New(fault.Failure, code, "the order %s is %s, and its exit code is unknown", phrase.QualifiedOrderID(o), phrase.DescribeOrderState(o))
	}

	return 0, f.WithSteps(refusalHints(o)...)
}

// unsignedResultError returns the error for a result that the plane reports but the machine did not sign.
func unsignedResultError(o wire.OrderRecord) error {
	name := phrase.MachineNameOrID(o.MachineName, o.Machine)
	return fault.New(fault.Failure, o.Code, "the plane reports that the order %s is done, but the machine did not sign that result", phrase.QualifiedOrderID(o)).
		WithSteps(
			localstate.PullStep,
			remedy.Fix("the plane may be compromised"),
			remedy.Fix("if the agent was rolled back to a version that cannot sign", "update", name, "--or-order"),
			remedy.Inspect("if the agent was reinstalled, connect to it once", "sessions", name),
			remedy.Fix("without SSH: run agentd id --audience on the machine, then pass its output as ADDRESS", "host", "audience", name, "ADDRESS").
				WithPlaceholder(),
		)
}

// refusalHints returns the steps for an order that the machine refused, or nil if no step helps.
func refusalHints(o wire.OrderRecord) []remedy.Step {
	name := phrase.MachineNameOrID(o.MachineName, o.Machine)
	switch o.Code {
	case wire.OrderSignerUnknown:
		return []remedy.Step{
			remedy.Fix("the machine does not accept the key that signed the order"),
			remedy.Fix("in a team, an administrator must grant the key access with fleet team add, and then run", "team", "sync", name),
			remedy.Fix("without a team, to make your own machine accept your login key", "signers", "add", name),
		}
	case wire.OrderListsMissing:
		return []remedy.Step{
			remedy.Fix("the machine is missing member lists that the order could not include; update your copy of the team's directory, and run",
				"team", "sync", name),
			remedy.Fix("if the machine refuses that too, first update its agent", "update", "--or-order", name),
		}
	case wire.OrderNotAllowed:
		return []remedy.Step{
			remedy.Fix("the key is limited, and is not allowed to use this command, one of its arguments or options, or this machine"),
			remedy.Inspect("to see what it may run, and on which machines", "team", "status"),
			remedy.Fix("for a key outside a team, ask the user who added it to " + name),
		}
	case wire.OrderSignerExpired:
		return []remedy.Step{
			remedy.Fix("the key has expired on this machine; to extend it, rerun fleet team add or fleet signers add with the same limits and a later --until"),
		}
	case wire.OrderAuthorEnded:
		if o.Release != nil {
			return []remedy.Step{
				remedy.Fix("the key that published this version is no longer valid; if you trust the version", "release", "keep", o.Release.Name),
			}
		}
		return []remedy.Step{remedy.Fix("the key that created this order is no longer valid; if you trust the command, submit it as a new batch")}
	case wire.OrderUnreadable, wire.OrderNotForMachine, wire.OrderJournalLost:
		return []remedy.Step{
			localstate.PullStep,
			remedy.Inspect("the machine was reinstalled or lost its encryption key; connect to it once, then submit the order with a new ID", "sessions", name),
			remedy.Inspect("if the machine has the blocker journal_lost, this prints a fix that works without a connection", "show", name),
			remedy.Fix("without SSH: run agentd id --audience on the machine, then pass its output as ADDRESS on your workstation",
				"host", "audience", name, "ADDRESS").WithPlaceholder(),
		}
	case wire.OrderForgotten:
		return []remedy.Step{remedy.Inspect("the machine lost its record of the order; if its disk is reset on reboot, see", "show", name)}
	case wire.CodeDiskForgets:
		return []remedy.Step{remedy.Inspect("the machine's disk is reset on reboot, which would lose the order; for the fix, see", "show", name)}
	case wire.CodeNotAtBoot:
		return []remedy.Step{remedy.Inspect("the agent would not start after the reboot; for the fix, see", "show", name)}
	case wire.OrderCannotReboot:
		return []remedy.Step{remedy.Fix("--reboot requires an agent that runs as root, or a sudoers rule such as: ACCOUNT ALL=(root) NOPASSWD: /sbin/reboot")}
	case wire.OrderReleaseOlder:
		return []remedy.Step{remedy.Inspect("the machine has a later version of the release; to see it", "show", name)}
	case wire.OrderReleaseAhead:
		return []remedy.Step{
			remedy.Fix("the version was signed more than an hour ahead of the plane's clock; correct the clock of the workstation that published it"),
		}
	case wire.OrderSignedAhead:
		return []remedy.Step{
			remedy.Fix("the order was signed more than an hour ahead of the plane's clock; correct the clock of the workstation that signed it"),
		}
	case wire.OrderReleasesFull:
		return []remedy.Step{remedy.Inspect("a machine can have at most "+strconv.Itoa(wire.MaxReleases)+" releases; to see them", "show", name)}
	case wire.OrderEachUnreadable:
		return []remedy.Step{remedy.Fix("the per-machine file was encrypted for a key that the machine no longer has; send it again with --each")}
	case wire.OrderWorkspaceMissing:
		return []remedy.Step{remedy.Inspect("to list the workspaces", "workspace", "ls", name)}
	}

	return nil
}

// awaitsResult reports whether an order has no result to report yet. A successful order stays open while the plane still
// awaits something from its machine, such as a check-in after a reboot.
func awaitsResult(o wire.OrderRecord) bool {
	if !wire.IsEndedOrderState(o.State) {
		return true
	}
	return o.Succeeded() && o.Awaits != ""
}

// IsStalled reports whether an unfinished order is unlikely to proceed soon: its machine is absent, blocked or silent,
// its start time has not come, or silent machines have paused its batch.
func IsStalled(o wire.OrderRecord) bool {
	if o.State != wire.OrderWaiting {
		return o.Silent
	}
	return slices.ContainsFunc(o.WaitsFor, func(reason string) bool {
		return !isTransientWaitReason(reason) && !(o.Repair && wire.IsBypassedByRepair(reason))
	})
}

// isStalledByMachineState reports whether an order is stalled only because the plane believes that its machine is offline, stopped
// or blocked. That information may be out of date.
func isStalledByMachineState(o wire.OrderRecord) bool {
	other := func(reason string) bool {
		away := reason == wire.Absent || reason == wire.Never || reason == wire.LifecycleStopped
		return !away && !wire.BlocksOrders(reason) && !isTransientWaitReason(reason)
	}
	return o.State == wire.OrderWaiting && IsStalled(o) && !slices.ContainsFunc(o.WaitsFor, other)
}

// isTransientWaitReason reports whether a reason for waiting ends by itself, as other work proceeds.
func isTransientWaitReason(reason string) bool {
	switch reason {
	case wire.OrderWaitsCheckIn, wire.OrderWaitsTurn, wire.OrderWaitsCanary, wire.OrderWaitsSlot,
		wire.CodeBusy, wire.CodeOrderAlone, wire.CodeWorkspaceBusy, wire.OrderNotProbed, wire.OrderShuttingDown, wire.OrderWaitsBoot:
		return true
	}
	return false
}

// describeDelay returns what the user is told, once, about orders that take their time for this reason, or "".
func describeDelay(reason string) string {
	switch reason {
	case wire.OrderWaitsCanary:
		return "the other machines are waiting for the canaries to succeed"
	case wire.OrderWaitsSlot:
		return "the other machines are waiting for their turn; see fleet help rollouts"
	case wire.OrderWaitsTurn:
		return "waiting for an earlier order"
	case wire.OrderWaitsLaterRelease:
		return "a later version of the release is pending; this version runs only if that one fails"
	case wire.CodeBusy, wire.CodeOrderAlone, wire.CodeWorkspaceBusy:
		return "waiting for other work to finish"
	case wire.AwaitsBoot, wire.OrderWaitsBoot, wire.OrderShuttingDown:
		return "waiting for the machine to return from a shutdown"
	case wire.AwaitsCheckIn:
		return "waiting for the canary's next check-in to confirm that it is still online"
	case wire.CodeClockSkew:
		return "the machine's clock is wrong; fleet show prints the command to set it"
	case wire.OrderNotProbed:
		return "waiting for the agent's first probes"
	case wire.OrderSurvivors:
		return "the order was cut off, but left processes that the agent cannot kill"
	}

	return ""
}
