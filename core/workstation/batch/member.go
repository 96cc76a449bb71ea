package batch

import (
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/lookup"
)

// Member is a machine of a batch.
type Member struct {
	lookup.Machine
	Order wire.OrderRecord
	// Err says why the machine has no order that can run. Order is then ignored, except in JSON.
	Err error
	// Named means that Printer.NameFailures has printed Err.
	Named bool
	// NoUpload means that the machine is known to put no output into the depot.
	NoUpload bool
	// Earlier means that the order had started before this command submitted it again.
	Earlier bool
}

// MayHaveRun returns the error for an order whose outcome was lost in a restore.
func MayHaveRun(o wire.OrderRecord) error {
	name := phrase.OrderName(o)
	return fault.New(fault.Failure, o.Code, "order %s may have run: the plane was restored from a backup, and the machine has not reported the outcome yet", name).
		WithSteps(remedy.Look("the plane will ask the machine at its next check-in; to see the result", "order", "show", name))
}

// NotBegun returns the error for an order that the pacing has cancelled, and nil for any other order.
func NotBegun(o wire.OrderRecord) error {
	if o.State != wire.OrderCancelled || o.Code != wire.OrderBatchFailed {
		return nil
	}
	return fault.New(fault.NotYet, wire.StatusNotBegun, "not begun: the plane cancelled the order because too many machines failed")
}

// Interrupted returns the error for an interrupt while fleet follows a batch or an order with this name.
func Interrupted(what, name string) error {
	return fault.New(fault.Interrupted, fault.CodeCanceled, "interrupted; the %s was not cancelled", what).
		WithSteps(
			remedy.Look("to follow it", "order", "wait", name),
			remedy.Remove("to cancel it", "order", "cancel", "--running", name).
				Destroying("any unfinished work in the running orders"),
		)
}
