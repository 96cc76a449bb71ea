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

// Exit returns the exit code of a finished order. It returns an error if the command did not run or the
// exit code is unknown.
func Exit(o wire.OrderRecord) (int, error) {
	if o.State == wire.OrderDone && o.Exit != nil {
		return *o.Exit, nil
	}
	if o.MayHaveRun() {
		return 0, batch.MayHaveRun(o)
	}
	if o.Code == wire.OrderUnsigned {
		return 0, unsignedError(o)
	}
	code := cmp.Or(o.Code, o.State)
	f := fault.New(fault.Refused, code, "the order %s did not run: it is %s", phrase.OrderName(o), phrase.OrderState(o))
	if o.State == wire.OrderInterrupted || o.State == wire.OrderDone {
		f = fault.New(fault.Failure, code, "the order %s is %s, and its exit code is not known", phrase.OrderName(o), phrase.OrderState(o))
	}
	return 0, f.WithSteps(refusalSteps(o)...)
}

// unsignedError returns the error for a result that is only the plane's word.
func unsignedError(o wire.OrderRecord) error {
	name := phrase.MachineName(o.MachineName, o.Machine)
	return fault.New(fault.Failure, o.Code, "the plane says that the order %s is done, but the machine has not signed that result", phrase.OrderName(o)).
		WithSteps(
			localstate.PullStep,
			remedy.Fix("the plane may be compromised, or a replica of it is too old for signed results: ask its operator to update planed"),
			remedy.Look("if the agent was rolled back or installed again, connect once", "sessions", name),
			remedy.Fix("without SSH: run agentd id --audience on the machine, and then, with that output as ADDRESS", "host", "audience", name, "ADDRESS").WithPlaceholder(),
		)
}

// refusalSteps returns the steps for an order that the machine refused, or nil if no step helps.
func refusalSteps(o wire.OrderRecord) []remedy.Step {
	name := phrase.MachineName(o.MachineName, o.Machine)
	switch o.Code {
	case wire.OrderSignerUnknown:
		return []remedy.Step{
			remedy.Fix("the machine does not accept the key that signed the order"),
			remedy.Fix("in a team, an administrator gives the key the rights that it needs with fleet team add, and then runs", "team", "sync", name),
			remedy.Fix("on your own machine without a team, to accept your login key", "signers", "add", name),
		}
	case wire.OrderListsMissing:
		return []remedy.Step{
			remedy.Fix("the machine lacks lists of the team that the order could not bring; update your copy of the team's directory, and run", "team", "sync", name),
			remedy.Fix("if the machine refuses that too, first update its agent", "update", "--or-order", name),
		}
	case wire.OrderNotAllowed:
		return []remedy.Step{
			remedy.Fix("the key is limited, and may not use this command, one of its arguments or options, or this machine"),
			remedy.Look("to see what it may run, and on which machines", "team", "status"),
			remedy.Fix("for a key outside a team, ask the person who has added it to " + name),
		}
	case wire.OrderSignerExpired:
		return []remedy.Step{remedy.Fix("the time for which the machine accepts the key has run out; to extend it, repeat its fleet team add or fleet signers add with the same limits and a later --until")}
	case wire.OrderAuthorEnded:
		if o.Release != nil {
			return []remedy.Step{remedy.Fix("the key that wrote this version has ended; if you trust the version", "release", "keep", o.Release.Name)}
		}
		return []remedy.Step{remedy.Fix("the key that wrote this work has ended; if you trust the work, submit it as a new batch")}
	case wire.OrderUnreadable, wire.OrderNotForMachine, wire.OrderJournalLost:
		return []remedy.Step{
			localstate.PullStep,
			remedy.Look("the machine was installed again or lost its key for orders; connect to it once, before you submit the order with a new ID", "sessions", name),
			remedy.Look("if the machine has the blocker journal_lost, this prints a command that needs no connection", "show", name),
			remedy.Fix("without SSH: run agentd id --audience on the machine, and then run this on your computer, with that output as ADDRESS", "host", "audience", name, "ADDRESS").WithPlaceholder(),
		}
	case wire.OrderForgotten:
		return []remedy.Step{remedy.Look("the machine has lost its record of the order; if its disk forgets changes at a boot, this has the remedy", "show", name)}
	case wire.CodeDiskForgets:
		return []remedy.Step{remedy.Look("the machine's disk would forget the order at the reboot; for the remedy", "show", name)}
	case wire.CodeNotAtBoot:
		return []remedy.Step{remedy.Look("the agent would not start again after the reboot; for the remedy", "show", name)}
	case wire.OrderCannotReboot:
		return []remedy.Step{remedy.Fix("--reboot needs an agent that runs as root, or a rule in sudoers such as: ACCOUNT ALL=(root) NOPASSWD: /sbin/reboot")}
	case wire.OrderReleaseOlder:
		return []remedy.Step{remedy.Look("the machine has a later version of the release; to see it", "show", name)}
	case wire.OrderReleaseAhead:
		return []remedy.Step{remedy.Fix("the version was signed more than an hour ahead of the plane's clock; correct the clock of the computer that published it")}
	case wire.OrderSignedAhead:
		return []remedy.Step{remedy.Fix("the order was signed more than an hour ahead of the plane's clock; correct the clock of the computer that signed it")}
	case wire.OrderReleasesFull:
		return []remedy.Step{remedy.Look("a machine has at most "+strconv.Itoa(wire.MaxReleases)+" releases; to see them", "show", name)}
	case wire.OrderEachUnreadable:
		return []remedy.Step{remedy.Fix("the machine's entry was sealed for a key that the machine no longer has; give the entry again with --each")}
	case wire.OrderWorkspaceMissing:
		return []remedy.Step{remedy.Look("to list the workspaces", "workspace", "ls", name)}
	}
	return nil
}

// isOpen reports whether an order has no result to report yet. A success has none until its machine has returned.
func isOpen(o wire.OrderRecord) bool {
	return !wire.OrderEnded(o.State) || o.Succeeded() && o.Awaits != ""
}

// Stalled reports whether an open order needs more than patience: its machine is absent, blocked or
// silent, its time has not come, or silent machines have paused its batch.
func Stalled(o wire.OrderRecord) bool {
	if o.State != wire.OrderWaiting {
		return o.Silent
	}
	return slices.ContainsFunc(o.WaitsFor, func(reason string) bool {
		return !endsByItself(reason) && !(o.Repair && wire.YieldsToRepair(reason))
	})
}

// machineHolds reports whether an order is stalled only by what the plane last heard of its machine: that it is away,
// or has a blocker.
func machineHolds(o wire.OrderRecord) bool {
	other := func(reason string) bool {
		away := reason == wire.Absent || reason == wire.Never || reason == wire.LifecycleStopped
		return !away && !wire.HoldsOrders(reason) && !endsByItself(reason)
	}
	return o.State == wire.OrderWaiting && Stalled(o) && !slices.ContainsFunc(o.WaitsFor, other)
}

// endsByItself reports whether a reason for waiting ends by itself, as other work proceeds.
func endsByItself(reason string) bool {
	switch reason {
	case wire.OrderWaitsCheck, wire.OrderWaitsTurn, wire.OrderWaitsCanary, wire.OrderWaitsPlace,
		wire.CodeBusy, wire.CodeOrderAlone, wire.CodeWorkspaceBusy, wire.OrderNotProbed, wire.OrderShuttingDown, wire.OrderWaitsBoot:
		return true
	}
	return false
}

// delayWords returns what the person is told, once, about orders that take their time for this reason, or "".
func delayWords(reason string) string {
	switch reason {
	case wire.OrderWaitsCanary:
		return "the other machines wait until the canaries have succeeded"
	case wire.OrderWaitsPlace:
		return "the other machines wait for their turn; see fleet help rollouts"
	case wire.OrderWaitsTurn:
		return "waiting for an earlier order"
	case wire.OrderWaitsRelease:
		return "a later version of the release is on its way, and this one runs only if that one does not succeed"
	case wire.CodeBusy, wire.CodeOrderAlone, wire.CodeWorkspaceBusy:
		return "waiting for other work to end"
	case wire.AwaitsBoot, wire.OrderWaitsBoot, wire.OrderShuttingDown:
		return "waiting for the machine to return from a shutdown"
	case wire.AwaitsCheck:
		return "waiting for the canary's next check, which shows that it is still online"
	case wire.CodeClockSkew:
		return "the machine's clock is wrong; fleet show prints the command that sets it"
	case wire.OrderNotProbed:
		return "waiting for the first probes of the agent"
	case wire.OrderSurvivors:
		return "the order was cut off, but has processes that the agent cannot end"
	}
	return ""
}
