package release

import (
	"context"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// Remove removes a release: it stores the removal, sends it to the machines that have or await a version, and deletes
// the other objects from the depot.
func (s *Snapshot) Remove(ctx context.Context, r *history.Release) (SentBatch, error) {
	if err := s.shelf.RequireFullKey(r, "fleet release rm"); err != nil {
		return SentBatch{}, err
	}

	s.client.UrgentDepotUse = true
	work := &history.Body{Work: orderspec.Work{Argv: []wire.Exact{"true"}, InTurn: true, Lifetime: wire.MaxOrderLifetime}}
	v, err := s.sender.newRevision(ctx, r, "", work)
	if err != nil {
		return SentBatch{}, err
	}

	plan, err := s.sender.planRevision(ctx, r, planner.NewDelivery(v, planner.MachinesNeedingRemoval(r, v)))
	if err != nil {
		return SentBatch{}, err
	}

	sent, err := plan.Apply(ctx)
	if err != nil {
		return sent, err
	}

	return sent, s.shelf.Remove(ctx, r, append(r.PrunableObjects([]*history.Revision{v}, []*history.Revision{v}), r.UnauthorizedObjects...))
}
