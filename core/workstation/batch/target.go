package batch

import (
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/lookup"
)

// Target is one machine in a batch, with its order or the reason why it has none.
type Target struct {
	lookup.Machine
	Order wire.OrderRecord
	// Err is set if the machine has no order that can run. Order is then used only for JSON output.
	Err error
	// ErrPrinted is true if Printer.PrintEarlyFailures already printed Err.
	ErrPrinted bool
	// NoOutputUpload is true if the machine will not upload its output to the depot.
	NoOutputUpload bool
	// ResubmittedAfterStart is true if this command resubmitted an order that had already started.
	ResubmittedAfterStart bool
	// UsedID is set if the plane refused the order because its ID was used for something else.
	UsedID *UsedID

	responseLost bool
}

// LostInRestoreError returns the error for an order whose outcome is unknown because the plane was restored from a backup.
func LostInRestoreError(o wire.OrderRecord) error {
	name := phrase.QualifiedOrderID(o)
	return fault.New(fault.Failure, o.Code,
		"order %s may have run: the plane was restored from a backup, and the machine has not reported the outcome yet", name).
		WithSteps(remedy.Inspect("the plane will ask the machine at its next check-in; to see the result", "order", "show", name))
}

// CancelledByFailuresError returns an error if the plane cancelled the order because too many others in its batch failed, and nil
// otherwise.
func CancelledByFailuresError(o wire.OrderRecord) error {
	if o.State != wire.OrderCancelled || o.Code != wire.OrderBatchFailed {
		return nil
	}
	return fault.New(fault.NotYet, wire.StatusNotBegun, "not begun: the plane cancelled the order because too many machines failed")
}

// InterruptedWaitError returns the error for when the user interrupts fleet while it waits for results. "what" is "batch" or
// "order", and "name" identifies it in the hints.
func InterruptedWaitError(what, name string) error {
	return fault.New(fault.Interrupted, fault.CodeCanceled, "interrupted; the %s was not cancelled", what).
		WithSteps(
			remedy.Inspect("to follow it", "order", "wait", name),
			remedy.Remove("to cancel it", "order", "cancel", "--running", name).
				Destroying("any unfinished work in the running orders"),
		)
}
