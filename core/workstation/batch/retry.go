package batch

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/lookup"
)

// RetryOptions says how a retry differs from the round before it.
type RetryOptions struct {
	// AddNewMachines (--new) adds the machines that now match the batch's selector but are not in the batch yet.
	AddNewMachines bool
	SecretInputs   SecretInputs // must be those of the batch
	Timing         orderspec.TimingFlags
}

// Retry is the next round of a batch.
type Retry struct {
	// Request has one job for each recorded command that the retry repeats. It has no jobs if there is nothing to
	// retry.
	Request Request
	// SkippedUnknownOutcome names, in sorted order, the machines that the retry skips because their orders may already have
	// run (see LostInRestoreError).
	SkippedUnknownOutcome []string
	// NewMachineSelectors holds the selectors that were used to find new machines.
	NewMachineSelectors []wire.MachineFilter
}

// PlanRetry reads the records of a batch, and returns its next round. It signs and sends nothing.
func (c *Client) PlanRetry(ctx context.Context, named *RetryScope, opts RetryOptions) (*Retry, error) {
	b := named.Batch()
	if strings.HasPrefix(b.ID, wire.CollectPrefix) {
		return nil, fault.Usagef("cannot retry a batch with --only-new; run the original command again")
	}
	person, err := c.CallerName(ctx)
	if err != nil {
		return nil, err
	}

	retry := &Retry{Request: Request{BatchID: b.ID, RetryRound: b.Round + 1, Pacing: b.Pacing}}
	shared := c.TeamRecords(c.Depot)
	var records retrySources
	if person == b.Submitter {
		records.local = c.localRetrySources(b)
	} else {
		retry.Request.RetriedBatchOwner = b.Submitter
		if err := checkCanRetryForColleague(b, shared); err != nil {
			return nil, err
		}
	}

	if records.team, err = c.teamRetrySources(ctx, named.wholeBatch, records, shared); err != nil {
		return nil, err
	}

	all := records.all()
	if len(all) == 0 {
		return nil, errNotRecorded(b, "the batch "+b.ID)
	}

	if opts.AddNewMachines {
		if retry.NewMachineSelectors, err = c.fetchMatchingMachines(ctx, all); err != nil {
			return nil, err
		}
	}

	choice, err := chooseRetryMachines(named, records)
	if err != nil {
		return nil, err
	}
	retry.Request.MachinesAlreadyInBatch = choice.machinesInBatch
	retry.SkippedUnknownOutcome = choice.skippedUnknownOutcome
	now := time.Now()
	for _, from := range all {
		if len(choice.machinesBySource[from]) == 0 {
			continue
		}
		job, err := c.buildRetryJob(from, choice.machinesBySource[from], opts, now)
		if err == nil && from.teamRecord != nil {
			err = shared.prepareColleagueRetry(c.Plane, &job, b.Submitter, from.teamRecord, now)
		}
		if err != nil {
			return nil, err
		}
		retry.Request.Jobs = append(retry.Request.Jobs, job)
	}
	return retry, nil
}

// localRetrySources returns this workstation's records of a batch. It skips a record that needs files but has no local paths
// for them, because only the team's record can locate those files in the depot.
func (c *Client) localRetrySources(b *wire.Batch) (local []*retrySource) {
	for _, r := range c.Store.IndexRecords().OfBatch(b.ID) {
		lacksFiles := len(r.Work.Files) > 0 && r.Files.IsEmpty()
		if r.Submitter == b.Submitter && !lacksFiles {
			local = append(local, newRetrySource(&r.Submission, r.Files, nil))
		}
	}
	return local
}

// checkCanRetryForColleague returns an error unless it is possible to retry another user's batch. That requires a team with
// records in a depot.
func checkCanRetryForColleague(b *wire.Batch, shared *TeamRecords) error {
	if shared == nil {
		return fault.New(fault.Refused, wire.CodeForbidden, "only %s can retry the batch %s", b.Submitter, b.ID).
			WithSteps(
				remedy.Fix("on the workstation that submitted it", "order", "retry", b.ID).PerformedBy(b.Submitter),
				remedy.Fix("in a team with a depot, any member with full access can retry it"),
			)
	}
	return nil
}

// teamRetrySources returns the team's records that match an order in any round of the batch. It does not contact the depot
// if the local records cover every order, so that users can retry their own batches while the depot is down.
func (c *Client) teamRetrySources(ctx context.Context, whole *FoundOrders, known retrySources, shared *TeamRecords) (team []*retrySource, err error) {
	b := whole.Batch
	unknown := func(o wire.OrderRecord) bool { return known.ofOrder(o) == nil }
	if shared == nil || !slices.ContainsFunc(whole.Orders, unknown) {
		return nil, nil
	}

	if err := shared.loadBatches(ctx, b.ID); err != nil {
		if len(known.local) == 0 {
			return nil, err
		}
		printDepotError(c.Progress, "cannot read the team's records", err)
	}

	shelved := shared.recordsByDir[teamRecordShelfDir(shared.team, b.ID)]
	var ids []string
	for _, m := range shelved {
		if wire.IsOrderID(m.OrderID) {
			ids = append(ids, m.OrderID)
		}
	}

	var orders []wire.OrderRecord
	for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
		some, err := c.VerifyingClient.Orders(ctx, wire.OrderFilter{ID: id})
		if err != nil {
			return nil, err
		}
		orders = append(orders, slices.DeleteFunc(some, func(o wire.OrderRecord) bool { return o.Submitter != b.Submitter })...)
	}

	speaking := shared.ofOrders(orders)
	for _, m := range shelved {
		if slices.Contains(speaking, m) {
			team = append(team, newRetrySource(&m.Submission, LocalFiles{}, m))
		}
	}

	return team, nil
}

// fetchMatchingMachines asks the plane which machines match the selector of each record, and returns the selectors.
func (c *Client) fetchMatchingMachines(ctx context.Context, records []*retrySource) (selectors []wire.MachineFilter, err error) {
	for _, from := range records {
		if from.Filter == nil {
			continue
		}
		if from.matchingMachines, err = c.Client.MachineNamesAndIDs(ctx, *from.Filter); err != nil {
			return nil, err
		}
		selectors = append(selectors, *from.Filter)
	}

	if len(selectors) == 0 {
		return nil, fault.Usagef("--new needs a batch that was submitted with a selector or --all")
	}

	return selectors, nil
}

// buildRetryJob builds the job that runs a record's command again on these machines. A machine that had no order in that
// record must also match the selector by the team's signed labels, not just the plane's.
func (c *Client) buildRetryJob(from *retrySource, machines []wire.MachineSortKey, opts RetryOptions, now time.Time) (job Job, err error) {
	job = Job{FirstRoundOrderID: from.FirstRoundOrderID, Work: from.Work, Files: from.files,
		SecretInputs: opts.SecretInputs, ExpiryChosen: opts.Timing.ExpiresSet}
	job.WindowChosen = opts.Timing.DailyWindowSet
	if err := opts.SecretInputs.CheckMatches(from.Submission); err != nil {
		return job, err
	}

	if err := opts.Timing.ParseInto(&job.Work, now); err != nil {
		return job, err
	}

	job.Machines, err = lookup.WithLinks(c.Plane, machines)
	if err != nil || from.Filter == nil {
		return job, err
	}

	var newcomers []*lookup.Machine
	for i, m := range job.Machines {
		if !from.hasOrderByMachine[m.ID] {
			newcomers = append(newcomers, &job.Machines[i])
		}
	}

	err = lookup.SkipSignedLabelMismatches(c.Plane, from.Filter.LabelSelector, newcomers)
	return job, err
}

// maxPerMachineQueries is the most machines for which MachinesByLaterBatch sends one query each. Above it, one query for all orders
// is cheaper.
const maxPerMachineQueries = 10

// MachinesByLaterBatch finds the batches that ran after b on the machines that a retry covers. Retrying b could overwrite their
// work, so the user should be warned.
//
// Each key is a batch, as an ORDER argument. Its value names, in sorted order, the machines on which that batch was the
// last to run.
func (f *Finder) MachinesByLaterBatch(ctx context.Context, b *wire.Batch, retry Request) (map[string][]string, error) {
	unseen := map[string]bool{}
	var filters []wire.OrderFilter
	for _, job := range retry.Jobs {
		for _, m := range job.Machines {
			unseen[m.ID] = true
			filters = append(filters, wire.OrderFilter{MachineID: m.ID, SubmittedSince: b.SubmittedAt})
		}
	}

	if len(filters) > maxPerMachineQueries {
		filters = []wire.OrderFilter{{SubmittedSince: b.SubmittedAt}}
	}

	later := map[string][]string{}
	for _, filter := range filters {
		err := f.VerifyingClient.EachOrder(ctx, filter, func(o wire.OrderRecord, _ int) error {
			own := o.Batch == b.ID && o.Submitter == b.Submitter
			hasRunCommand := !o.IsRelay && o.StartedAt != nil
			if unseen[o.Machine] && !own && hasRunCommand { // orders arrive newest first
				delete(unseen, o.Machine)
				name := o.Submitter + ":" + cmp.Or(o.Batch, o.ID)
				later[name] = append(later[name], phrase.MachineNameOrID(o.MachineName, o.Machine))
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}

	for _, names := range later {
		slices.SortFunc(names, nameset.CompareNatural)
	}

	return later, nil
}
