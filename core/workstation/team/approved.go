package team

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/ordering"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/reach"
	"fleet.example/fleet/core/workstation/upkeep"
)

// SyncApproved leaves an order with the team's lists for machines that have just been approved or admitted, because their
// bundle may be old (R49). An approval itself has no room for them. It does not wait for the machines.
func SyncApproved(ctx context.Context, c *command.Call, p *operator.Plane, machines []fanout.Machine) error {
	held, err := p.TeamHeld()
	if held == nil || len(held.Lists()) == 1 && held.Head.Upgrades == "" && len(held.Added) == 0 {
		return err // every bundle of the team has that list
	}
	list, err := p.TeamForMachines()
	if err != nil {
		return err
	}
	s := &syncRun{opts: new(Sync), plane: p, list: *list, number: upkeep.ChangeNumber()}
	order, err := s.AsOrder(wire.MachineAgent{})
	if err != nil {
		return err
	}
	client, err := ordering.Open(c, reach.OverLinks(), "")
	if err != nil {
		return err
	}
	defer client.Close()
	id := wire.NewOrderID()
	job := batch.Job{FirstOrder: id, Work: order.Work, Machines: machines}
	members, err := client.Submit(ctx, batch.Request{Batch: id, About: &wire.BatchAbout{Kind: order.Kind}, Jobs: []batch.Job{job}})
	if err != nil {
		return err
	}
	for _, m := range members {
		err = cmp.Or(err, m.Err)
	}
	return err
}
