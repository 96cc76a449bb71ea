package team

import (
	"context"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/team"
)

// QueueListsForNewMachines queues an order with the team's member lists for newly approved or admitted machines, because the list
// in their bundle may be outdated (R49). The approval itself is too small to carry the lists. It does not wait for the
// machines.
func QueueListsForNewMachines(ctx context.Context, c *factory.Call, p *localstate.Plane, machines []lookup.Machine) error {
	inForce, err := p.MemberLists().DeliverableToMachines()
	if inForce == nil {
		return err
	}
	if len(inForce.Lists()) == 1 && inForce.CurrentList.UpgradesLegacyDigest == "" && len(inForce.AcceptedAdditions) == 0 {
		return err // the team has only its first member list, which every bundle contains
	}

	list, err := p.MemberLists().FlatListForNewMachine()
	if err != nil {
		return err
	}

	s := &syncRun{opts: new(syncOptions), plane: p, FullList: *list, ListChain: inForce,
		signerChangeNumberFlag: agentmaint.NewChangeTimestampFlag()}
	job := batch.Job{Machines: machines}
	var agent wire.MachineAgent
	if all := inForce.UpdateSince(""); all.FormattedSizeBound() > team.MaxListOnlyOrderBytes {
		// The chain is too long for one order, and we do not know which list the bundle had. So the order makes the
		// machine start afresh from the current list. The lists that accompany the order are marked as a step, so that
		// a gap in them cannot make the machine refuse it. An older agent applies them if they reach back far enough.
		s.FullList.ReplaceOtherChain = true
		agent.FeatureAnswers = []string{wire.FeatureTeamSteps}
		all.StepEndDigest = all.HeadDigest
		job.MemberListsOverride = &all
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
	return submitJobs(ctx, client, wire.NewTeamSyncBatchID(), []batch.Job{job})
}
