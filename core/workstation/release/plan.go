package release

import (
	"context"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// Plan is what a command will do to the machines of one release. Making a plan runs every check that needs no signature
// or write. A dry run prints the plan, and the real command prints it and calls Apply, which submits the same orders.
type Plan struct {
	planner.Preview
	apply func(context.Context) (SentBatch, error)
}

// Apply signs, stores and submits. Snapshot.Sync applies its plans itself.
func (p *Plan) Apply(ctx context.Context) (SentBatch, error) { return p.apply(ctx) }

// emptyPlan returns a plan that submits no order.
func emptyPlan(version wire.ReleaseMark) *Plan {
	return &Plan{Version: version, apply: func(context.Context) (SentBatch, error) { return SentBatch{Version: version}, nil }}
}

// addBatchToPreview adds the outcome for each machine of a prepared batch to the preview, along with the batch's warnings.
func (p *Plan) addBatchToPreview(r *history.Release, ready *preparedDelivery) {
	p.Warnings = append(p.Warnings, ready.patchSources.notes...)
	byID := map[string]*history.Machine{}
	for _, m := range ready.Machines {
		byID[m.ID] = m
	}

	for _, po := range ready.batchPlan.Pending {
		if po.Err != nil {
			p.AddOutcome(byID[po.ID], planner.Outcome{Effect: skippedEffect(po.Err), Err: po.Err})
		} else {
			p.AddOutcome(byID[po.ID], planner.Outcome{Effect: ready.effectOn(po)})
		}
	}

	for _, po := range ready.batchPlan.SkippedToProtectSecrets {
		p.AddOutcome(byID[po.ID], planner.Outcome{Effect: skippedEffect(po.Err)})
	}

	for _, m := range ready.droppedFrozenMachines {
		p.AddOutcome(m, planner.Outcome{Effect: planner.SkippedAsFrozenEffect(m, p.Version.Name)})
	}
	p.AddOverrideWarnings(r, ready.Delivery)
}

// effectOn describes the order of one machine.
func (ready *preparedDelivery) effectOn(po *batch.PendingOrder) planner.Effect {
	e := planner.Effect{Action: ready.Action(), ToVersion: ready.Version.Version, Window: po.Window().Window}
	if !e.Window.IsZero() {
		e.Reason = "in the window " + po.Window().DescribeNextOpening(ready.OrderBody.Work.NotBefore)
	}
	return e
}

func skippedEffect(err error) planner.Effect {
	return planner.Effect{Action: planner.ActionSkip, Reason: strings.TrimPrefix(fault.Of(err).Msg, "no order was created because ")}
}
