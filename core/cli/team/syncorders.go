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

// maxSteps is half of the bytes that the plane keeps for one person, so that steps leave room for the orders of the sync.
const maxSteps = 256 << 20

func takesSteps(agent wire.MachineAgent) bool {
	return slices.Contains(agent.Answers, wire.FeatureTeamSteps)
}

func (s *syncRun) reportedList(machine string) teamlist.Digest {
	if report := s.reports[machine].Team; report != nil {
		return teamlist.Digest(report.List)
	}
	return ""
}

// PrepareOrders gives each machine only the lists after its last report, if the chain is long. It leaves the steps for
// those that are far behind. A failure is only a note, because the other machines must still get the list.
func (s *syncRun) PrepareOrders(ctx context.Context, client *batchcmd.Client, jobs []batch.Job) []batch.Job {
	jobs = s.splitTakeOvers(jobs)
	if s.FitsOrder() {
		return jobs
	}
	plan := s.planOrders(jobs)
	for _, round := range plan.rounds {
		if err := submitJobs(ctx, client, wire.NewOrderID(), round); err != nil { // a step is not a sync, and makes up for no failure
			s.call.Notef("fleet: cannot queue the earlier member lists for a machine that is far behind: %s", fault.Of(err).Msg)
		}
	}
	if len(plan.postponed) > 0 {
		s.call.Notef("fleet: too many machines are far behind; once the others have the member list, run fleet team sync again for: %s", phrase.Names(plan.postponed))
	}
	return plan.jobs
}

// splitTakeOvers gives the machines of takeOverOnly their own jobs.
func (s *syncRun) splitTakeOvers(jobs []batch.Job) (split []batch.Job) {
	for _, job := range jobs {
		taken := job
		taken.Machines = slices.DeleteFunc(slices.Clone(job.Machines), func(m lookup.Machine) bool { return !s.takesOver(m) })
		if len(taken.Machines) > 0 {
			first := taken.Machines[0] // the machines of a job get the same text
			taken.Work.Argv = s.orderWith(s.forMachine(first).OrderText(takesSteps(s.agents[first.ID]))).Argv
			split = append(split, taken)
		}
		job.Machines = slices.DeleteFunc(slices.Clone(job.Machines), s.takesOver)
		if len(job.Machines) > 0 {
			split = append(split, job)
		}
	}
	return split
}

// orderPlan is the orders of a sync.
type orderPlan struct {
	rounds    [][]batch.Job // each has one step for each machine
	jobs      []batch.Job   // they follow the steps
	postponed []string      // the machines whose steps would pass maxSteps
	stepBytes int
}

func (s *syncRun) planOrders(jobs []batch.Job) (plan orderPlan) {
	for _, job := range jobs {
		byList := map[teamlist.Digest][]lookup.Machine{}
		for _, m := range job.Machines {
			known := s.reportedList(m.ID)
			if !s.InForce.Has(known) || !takesSteps(s.agents[m.ID]) {
				known = ""
			}
			byList[known] = append(byList[known], m)
		}
		for _, known := range slices.Sorted(maps.Keys(byList)) {
			job := job
			job.Machines = byList[known]
			if known != "" {
				s.planFrom(known, &job, &plan)
			}
			plan.jobs = append(plan.jobs, job)
		}
	}
	return plan
}

// planFrom adapts a job to machines that hold the list "known", and adds their steps to the plan.
func (s *syncRun) planFrom(known teamlist.Digest, job *batch.Job, plan *orderPlan) {
	text, needsSteps := s.OrderTextFrom(known)
	job.Work.Argv = s.orderWith(text).Argv
	if !needsSteps {
		return
	}
	job.Lists = new(s.InForce.Update(s.InForce.Head.Digest))
	lacking := s.InForce.Update(known)
	count := min(len(job.Machines), (maxSteps-plan.stepBytes)/lacking.Size())
	plan.stepBytes += count * lacking.Size()
	for _, m := range job.Machines[count:] {
		plan.postponed = append(plan.postponed, m.Label())
	}
	if count == 0 {
		return
	}
	for i, step := range s.InForce.Steps(known, team.OrderStep) {
		if i == len(plan.rounds) {
			plan.rounds = append(plan.rounds, nil)
		}
		plan.rounds[i] = append(plan.rounds[i], stepJob(i, step, job.Machines[:count]))
	}
}

// stepJob returns orders that do nothing but bring a step. They are repairs like the order of the sync, so that they stay
// before it. They replace the steps of an earlier sync, which would fill the queue of a machine that sleeps.
func stepJob(index int, step teamlist.Update, machines []lookup.Machine) batch.Job {
	work := agentmaint.ShellOrder(":").Work
	work.InTurn = false
	work.Repair = true
	work.Life = wire.MaxOrderLife
	work.Replaces = fmt.Sprintf("team-lists-%d", index+1)
	return batch.Job{Work: work, Lists: &step, Machines: machines}
}

// submitJobs submits one batch, and does not wait for the machines.
func submitJobs(ctx context.Context, client *batchcmd.Client, id string, jobs []batch.Job) error {
	for i := range jobs {
		jobs[i].FirstOrder = id
	}
	members, err := client.Submit(ctx, batch.Request{Batch: id, About: &wire.BatchAbout{Kind: wire.KindSigners}, Jobs: jobs})
	for _, m := range members {
		if err == nil {
			err = m.Err
		}
	}
	return err
}
