package release

import (
	"context"
	"slices"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// CheckRemovable is like CheckExists, but also accepts a release whose removal is not complete, or that only machines have.
func (r *Release) CheckRemovable() error {
	if removal := r.latest(); removal != nil && (len(r.revisions) > 1 || len(r.stillToRemoveFrom(removal)) > 0) {
		return nil
	}
	if slices.ContainsFunc(r.machines, func(m *machine) bool { return r.keepsLost(m, nil) }) {
		return nil
	}
	return r.CheckExists()
}

// Remove forgets a release, and tells the machines that have it or wait for it.
func (b *Book) Remove(ctx context.Context, r *Release) (Sent, error) {
	if err := b.shelf.requireFull(r, "fleet release rm"); err != nil {
		return Sent{}, err
	}
	b.client.Urgent = true
	work := &body{Work: orderspec.Work{Argv: []wire.Exact{"true"}, InTurn: true, Life: wire.MaxOrderLife}}
	v, err := b.sender.newVersion(ctx, r, "", work)
	if err != nil {
		return Sent{}, err
	}
	plan, err := b.sender.planRevision(ctx, r, newDelivery(v, r.stillToRemoveFrom(v)))
	if err != nil {
		return Sent{}, err
	}
	sent, err := plan.Apply(ctx)
	if err != nil {
		return sent, err
	}
	return sent, b.shelf.remove(ctx, r, append(r.unneeded([]*Revision{v}, []*Revision{v}), r.ignored...))
}

// stillToRemoveFrom returns the machines that have a removed release or an order for it, and no order that removes it.
func (r *Release) stillToRemoveFrom(removal *Revision) []*machine {
	waits := func(o wire.OrderRecord) bool {
		return o.Release != nil && o.Release.Name == r.Name && standing.IsOpen(&o)
	}
	return keep(r.machines, func(m *machine) bool {
		concerned := m.has(r.Name).Version != "" || slices.ContainsFunc(m.report.Orders, waits)
		return concerned && !m.neverJoins() && !standing.IsOpen(m.orderFor(removal))
	})
}
