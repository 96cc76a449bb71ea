package advice

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

func batchArg(submitter, id string) string {
	return argOrMalformed(submitter) + ":" + argOrMalformed(id)
}

func (f *Facts) orderItems() (items []Item) {
	if paused := f.Overview.PausedBatches; len(paused) > 0 {
		name := batchArg(paused[0].Submitter, paused[0].ID)
		lost := "its waiting orders"
		if about := paused[0].About; about != nil && about.Release != nil && !about.IsCatchUp {
			lost += ", and " + about.Release.String() + " will not be marked good"
		}
		items = append(items, newItem("paused", phrase.CountWithNoun(len(paused), "batch is", "batches are")+" paused: "+paused[0].ID,
			remedy.Inspect("", "order", "show", name),
			remedy.Fix("bring its silent machines back online; the batch then continues").PerformedBy(whoAtMachine),
			remedy.Remove("to abandon it", "order", "cancel", name).PerformedBy(f.Caller.fullMemberToAsk()).Destroying(lost)))
	}

	if f.Overview.FailedOrders > 0 {
		items = append(items, f.failedOrdersItem())
	}

	return items
}

func (f *Facts) failedOrdersItem() Item {
	count, batches := f.Overview.FailedOrders, firstFew(f.Overview.FailedBatches)
	it := newItem("failed_orders", phrase.CountWithNoun(count, "order", "orders")+" failed", remedy.Inspect("", "order", "ls", "--unresolved"))
	dismiss := []string{"order", "dismiss"}
	for _, b := range batches {
		count -= b.Count
		dismiss = append(dismiss, batchArg(b.Submitter, b.ID))
		it.Machines = append(it.Machines, firstFewNames(b.FirstMachines)...)
		it.Steps = append(it.Steps, f.failedBatchSteps(b)...)
	}

	it.Machines = sortedUnique(it.Machines)
	it.Steps = append(it.Steps, remedy.Accept("to accept the failure", dismiss...).PerformedBy(f.Caller.fullMemberToAsk()))
	if count > 0 {
		it.Steps = append(it.Steps, remedy.Accept("to accept all failures", "order", "dismiss", "--all").PerformedBy(f.Caller.fullMemberToAsk()).
			Destroying("this also clears the alarm for "+phrase.CountWithNoun(count, "more order", "more orders")+", for all users"))
	}

	return it
}

// retryWindow is how long a batch can be retried, because its command is kept only that long. Its failure can be reported
// for longer.
const retryWindow = 30 * 24 * time.Hour

func (f *Facts) failedBatchSteps(b wire.FailedBatch) []remedy.Step {
	name := batchArg(b.Submitter, b.ID)
	what := "on " + summarizeNames(firstFewNames(b.FirstMachines), b.Count)
	if b.Release != nil {
		what = b.Release.String() + " " + what
	}

	show := remedy.Inspect(fmt.Sprintf("%s, %s ago", what, printable.Age(f.Now.Sub(b.EndedAt.Time))), "order", "show", name)
	if b.LackFetchedFiles > 0 {
		show.Text += fmt.Sprintf("; %d of them failed only because --fetch files are missing, which a retry does not fetch", b.LackFetchedFiles)
	}

	retry := remedy.Fix("after fixing the cause", "order", "retry", name).PerformedBy(f.Caller.fullMemberToAsk())
	if b.VoidedByRestore > 0 {
		show.Text += ", cancelled because the plane was restored or rolled back"
		retry.Text = "if it should still run"
	}

	isLatest := func(r planner.Summary) bool {
		if r.BlockingProblem != nil || r.Latest == nil {
			return false
		}
		return r.Latest.State != history.Good && strings.HasSuffix(r.Latest.Batch, ":"+b.ID)
	}

	switch {
	case b.Retrying == b.Count:
		return []remedy.Step{show, remedy.Fix("wait for the pending retry")}
	case b.LackFetchedFiles == b.Count:
		return []remedy.Step{remedy.Inspect("the command succeeded "+what+", but some --fetch files are missing", "order", "output", name),
			remedy.Fix("to get the missing files, use fleet run --fetch without a command")}
	case b.NotAllowed == b.Count:
		show.Text += ", not allowed by its key's limits"
		return []remedy.Step{show}
	case b.Release != nil && slices.ContainsFunc(f.Releases, isLatest):
		retry.Text = "unless the version is the cause"
	case b.Release != nil && b.Release.IsRemoval():
		retry = remedy.Fix("to repeat the removal", "release", "sync", "--failed").PerformedBy(f.Caller.fullMemberToAsk())
	case strings.HasPrefix(b.ID, wire.CollectPrefix):
		return []remedy.Step{show, remedy.Fix("fix the cause; the next successful run with --only-new resolves this")}
	case b.IsSingleOrders, b.Release != nil, slices.Contains(f.Caller.FormerUsers, b.Submitter): // a machine that lacks its version has its own item
		return []remedy.Step{show}
	case wire.IsTeamSyncBatch(b.Kind, b.ID) && f.Team != nil: // a retry would send an outdated member list
		return []remedy.Step{show, remedy.Fix("after fixing the cause", "team", "sync").PerformedBy(f.Caller.fullMemberToAsk())}
	case wire.IsUnguardedRollbackBatch(b.ID):
		show.Text += "; a retry could undo the rollback, so use fleet rollback instead"
		return []remedy.Step{show}
	case f.Now.Sub(b.EndedAt.Time) > retryWindow:
		show.Text += ", too old to retry"
		return []remedy.Step{show}
	case b.Submitter == f.Caller.Name && f.Caller.PlaneRole != "":
		retry.WhoToAsk = ""
	case f.Team == nil, !f.HasDepot, slices.Contains(f.Caller.LimitedUsers, b.Submitter): // no member can repeat a limited key's --fetch
		retry.WhoToAsk = b.Submitter + ", on the workstation that submitted it"
	}

	if b.Kind == wire.KindSigners && f.Team != nil { // an older fleet does not mark a sync
		sync := remedy.Fix("if that shows signers sync", "order", "dismiss", name).ThenRun("team", "sync").PerformedBy(f.Caller.fullMemberToAsk())
		retry.Text = "otherwise"
		return []remedy.Step{show, sync, retry}
	}

	return []remedy.Step{show, retry}
}
