package follow

import (
	"context"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
)

// explainPacedBatchAhead names the paced batch that an order waits behind, because the machine itself looks idle. It asks the plane
// once per watch.
func (r *watchRun) explainPacedBatchAhead(ctx context.Context, m *watchedOrder) {
	own := m.Order
	isBehind := waitsForAny(own, wire.OrderWaitsTurn, wire.OrderWaitsEarlierPaused)
	printsNotes := !r.json && !r.Report.IsQuiet()
	if !printsNotes || !isBehind || !r.markNoteIfNew("batch ahead") {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, CheckInLookupTimeout)
	defer cancel()

	ahead := ""
	err := r.Plane.EachOrder(ctx, wire.OrderFilter{MachineID: m.ID, State: wire.OrderWaiting}, func(o wire.OrderRecord, _ int) error {
		if isEarlierPacedOrder(o, own) {
			ahead = o.Submitter + ":" + o.Batch
		}
		return nil
	})
	if err != nil || ahead == "" { // a token may be unable to list the orders of others
		return
	}

	r.notef("fleet: %s: the paced batch %s comes first, and has not reached this machine yet; to see it: %s",
		r.Report.MachineLabel(m.Machine), ahead, command.Quote("fleet", "order", "show", ahead))
	if isPlainCommand := own.Kind == wire.KindRun && !own.Alone; isPlainCommand {
		r.notef("fleet: if your command cannot wait, cancel it with %s, and rerun it on %s with --repair",
			command.Quote("fleet", "order", "cancel", phrase.QualifiedOrderID(own)), r.Report.MachineLabel(m.Machine))
	}
}

// isEarlierPacedOrder reports whether o is an earlier order that is waiting for other machines in its batch.
func isEarlierPacedOrder(o, own wire.OrderRecord) bool {
	isEarlier := o.ID != own.ID && !o.SubmittedAt.After(own.SubmittedAt.Time)
	isDue := !waitsForAny(o, wire.OrderNotBefore, wire.OrderOutsideWindow)
	return isEarlier && isDue && waitsForAny(o, wire.OrderWaitsCanary, wire.OrderWaitsSlot, wire.OrderWaitsBatchPaused)
}

func waitsForAny(o wire.OrderRecord, reasons ...string) bool {
	return slices.ContainsFunc(o.WaitsFor, func(reason string) bool { return slices.Contains(reasons, reason) })
}
