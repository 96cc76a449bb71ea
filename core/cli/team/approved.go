package team

import (
	"context"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/team"
)

// SyncApproved leaves an order with the team's lists for machines that have just been approved or admitted, because their
// bundle may be old (R49). An approval itself has no room for them. It does not wait for the machines.
func SyncApproved(ctx context.Context, c *factory.Call, p *localstate.Plane, machines []lookup.Machine) error {
	inForce, err := p.Lists().Deliverable()
	if inForce == nil || (len(inForce.Lists()) == 1 && inForce.Head.Upgrades == "" && len(inForce.Added) == 0) {
		return err // every bundle of the team has that list
	}
	list, err := p.Lists().ForMachines()
	if err != nil {
		return err
	}
	s := &syncRun{opts: new(syncOptions), plane: p, Delivery: team.Delivery{List: *list, InForce: inForce}, number: agentmaint.ChangeNumber()}
	job := batch.Job{Machines: machines}
	var agent wire.MachineAgent
	if all := inForce.Update(""); all.Size() > team.OrderStep {
		// Nobody knows the bundle's list yet, so the machine starts from the pin. As a step, the lists beside the order
		// cannot make it refuse. An older agent applies them if they reach back far enough.
		s.List.TakeOver = true
		agent.Answers = []string{wire.FeatureTeamSteps}
		all.StepTo = all.Head
		job.Lists = &all
	}
	order, err := s.AsOrder(agent)
	if err != nil {
		return err
	}
	client, err := batchcmd.Open(c, reach.OverLinks(), "")
	if err != nil {
		return err
	}
	defer client.Close()
	job.Work = order.Work
	return submitJobs(ctx, client, wire.NewTeamSyncID(), []batch.Job{job})
}
