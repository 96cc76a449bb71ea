package team

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/team"
)

// maxTotalStepBytes limits the total size, in bytes, of the orders that deliver old member lists to machines that are far
// behind. It is half of the plane's quota for one user, which leaves room for the sync's own orders.
const maxTotalStepBytes = 256 << 20

func supportsListSteps(agent wire.MachineAgent) bool {
	return slices.Contains(agent.FeatureAnswers, wire.FeatureTeamSteps)
}

func (s *syncRun) reportedListDigest(machine string) teamlist.Digest {
	if report := s.signerReports[machine].TeamReport; report != nil {
		return teamlist.Digest(report.MemberListDigest)
	}
	return ""
}

// PrepareOrders handles a chain of member lists that is too long for one order. Each machine gets only the lists after
// the one that it last reported, and a machine that is far behind first gets them in extra orders ("steps"). Failing to
// queue a step only prints a message, because the other machines must still get the list.
func (s *syncRun) PrepareOrders(ctx context.Context, client *batchcmd.Client, jobs []batch.Job) []batch.Job {
	jobs = s.splitTakeOvers(jobs)
	if s.FullChainFitsOrder() {
		return jobs
	}

	plan := s.planOrders(jobs)
	for _, round := range plan.stepRounds {
		if err := submitJobs(ctx, client, wire.NewOrderID(), round); err != nil { // not a sync ID, so that a step does not count as resolving a failed sync
			s.call.Notef("fleet: cannot queue the earlier member lists for a machine that is far behind: %s", fault.Of(err).Msg)
		}
	}

	if len(plan.postponedMachines) > 0 {
		s.call.Notef("fleet: too many machines are far behind; once the others have the member list, run fleet team sync again for: %s",
			phrase.JoinNamesTruncated(plan.postponedMachines))
	}

	return plan.finalJobs
}

// splitTakeOvers gives the machines of takeOverNamesByID their own jobs.
func (s *syncRun) splitTakeOvers(jobs []batch.Job) (split []batch.Job) {
	for _, job := range jobs {
		taken := job
		taken.Machines = slices.DeleteFunc(slices.Clone(job.Machines), func(m lookup.Machine) bool { return !s.takesOver(m) })
		if len(taken.Machines) > 0 {
			first := taken.Machines[0] // the machines of a job get the same text
			taken.Work.Argv = s.orderWithList(s.copyForMachine(first).InitialOrderText(supportsListSteps(s.agents[first.ID]))).Argv
			split = append(split, taken)
		}
		job.Machines = slices.DeleteFunc(slices.Clone(job.Machines), s.takesOver)
		if len(job.Machines) > 0 {
			split = append(split, job)
		}
	}

	return split
}

// syncOrderPlan is the orders of a sync.
type syncOrderPlan struct {
	stepRounds        [][]batch.Job // each has one step for each machine
	finalJobs         []batch.Job   // they follow the steps
	postponedMachines []string      // the machines whose steps would pass maxTotalStepBytes
	totalStepBytes    int
}

func (s *syncRun) planOrders(jobs []batch.Job) (plan syncOrderPlan) {
	for _, job := range jobs {
		byList := map[teamlist.Digest][]lookup.Machine{}
		for _, m := range job.Machines {
			known := s.reportedListDigest(m.ID)
			if !s.ListChain.IsCurrentOrAncestor(known) || !supportsListSteps(s.agents[m.ID]) {
				known = ""
			}
			byList[known] = append(byList[known], m)
		}

		for _, known := range slices.Sorted(maps.Keys(byList)) {
			job := job
			job.Machines = byList[known]
			if known != "" {
				s.planStepsFrom(known, &job, &plan)
			}
			plan.finalJobs = append(plan.finalJobs, job)
		}
	}

	return plan
}

// planStepsFrom adapts a job for machines that have the member list "known". If the missing lists do not fit in the order,
// it adds extra orders for them to the plan.
func (s *syncRun) planStepsFrom(known teamlist.Digest, job *batch.Job, plan *syncOrderPlan) {
	text, needsSteps := s.OrderUpdateSince(known)
	job.Work.Argv = s.orderWithList(text).Argv
	if !needsSteps {
		return
	}

	job.MemberListsOverride = new(s.ListChain.UpdateSince(s.ListChain.CurrentList.Digest))
	lacking := s.ListChain.UpdateSince(known)
	count := min(len(job.Machines), (maxTotalStepBytes-plan.totalStepBytes)/lacking.FormattedSizeBound())
	plan.totalStepBytes += count * lacking.FormattedSizeBound()
	for _, m := range job.Machines[count:] {
		plan.postponedMachines = append(plan.postponedMachines, m.DisplayName())
	}

	if count == 0 {
		return
	}

	for i, step := range s.ListChain.StepUpdates(known, team.MaxListOnlyOrderBytes) {
		if i == len(plan.stepRounds) {
			plan.stepRounds = append(plan.stepRounds, nil)
		}
		plan.stepRounds[i] = append(plan.stepRounds[i], listStepJob(i, step, job.Machines[:count]))
	}
}

// listStepJob returns no-op orders that only carry one piece of the chain of member lists. They are repairs, like the
// sync's own order, so that it does not overtake them. They replace the same steps from an earlier sync, which would
// otherwise pile up for a sleeping machine.
func listStepJob(index int, step teamlist.Update, machines []lookup.Machine) batch.Job {
	work := agentmaint.ShellOrder(":").Work
	work.InTurn = false
	work.IsRepair = true
	work.Lifetime = wire.MaxOrderLifetime
	work.Replaces = fmt.Sprintf("team-lists-%d", index+1)
	return batch.Job{Work: work, MemberListsOverride: &step, Machines: machines}
}

// submitJobs submits one batch, and does not wait for the machines.
func submitJobs(ctx context.Context, client *batchcmd.Client, id string, jobs []batch.Job) error {
	for i := range jobs {
		jobs[i].FirstRoundOrderID = id
	}
	request := batch.Request{BatchID: id, About: &wire.BatchAbout{Kind: wire.KindSigners}, Jobs: jobs, InspectBeforeRepeat: true}
	members, err := client.Submit(ctx, request)
	for _, m := range members {
		if err == nil {
			err = m.Err
		}
	}
	return err
}
