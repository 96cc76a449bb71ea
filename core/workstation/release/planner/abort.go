package planner

import (
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

// This file handles rolling back a version that is not good. No machine catches up with such a version, so the rollback
// only has to abort its rollout. It marks the version as ended, cancels its waiting orders, and publishes the earlier
// version again for just the machines that may have started the bad one. The other machines are left alone, and no
// later sync sends them anything.
//
// The verdict is stored first and the rollback last. After a crash in between, running the same command again finishes
// the job.

// revisionAbortedBy returns the revision whose rollout a rollback aborted. It returns nil if there is none, if that revision is
// unreadable, or if the rollback is not good.
func revisionAbortedBy(r *history.Release, rollback *history.Revision) *history.Revision {
	if bad := r.Revision(rollback.AbortsNumber); bad != nil && bad.OpenedBody != nil && history.IsGood(rollback) {
		return bad
	}
	return nil
}

// isAbortComplete reports whether a version was aborted and nothing is left to do: either its rollback is good, or no
// machine needs an order.
func isAbortComplete(r *history.Release, bad *history.Revision) bool {
	switch {
	case !bad.IsAborted():
		return false
	case slices.ContainsFunc(r.Revisions, func(v *history.Revision) bool { return v.AbortsNumber == bad.Number && history.IsGood(v) }):
		return true
	case bad.OpenedBody == nil, slices.ContainsFunc(r.TeamMachines, func(m *history.Machine) bool { return len(WaitingOrdersFor(m, bad)) > 0 }):
		return false
	}
	withFrozen := history.Selection{Names: history.NamesOf(r.TeamMachines)}
	return len(MachinesToRollBack(r, Rollback{From: bad, Selection: defaultRollbackSelection(r, bad), TypedSelection: withFrozen})) == 0
}

// rollbackCoversRing reports whether a rollback selects all the machines that the bad version was published for, apart from
// those that defaultRollbackSelection excludes.
func rollbackCoversRing(r *history.Release, rollback Rollback) bool {
	ring := history.Filter(r.MachinesOf(defaultRollbackSelection(r, rollback.From)), rollback.From.Selects)
	selected, _ := rollback.Selection.Select(ring) // ChooseRollback has parsed it
	return len(selected) == len(ring)
}

// canRollBackByAborting reports whether a rollback can simply abort the bad version's rollout, and so skip the machines that never
// started installing it.
func canRollBackByAborting(r *history.Release, rollback Rollback) bool {
	bad := rollback.From
	mayHaveBeenGood := bad.CanariesSucceeded || bad.Batch == nil
	switch {
	case bad.OpenedBody == nil: // the rollback cannot select single machines
		return false
	case bad.TakesBackNumber != 0, bad.AbortsNumber != 0: // the command repeats an unfinished rollback
		return false
	case history.IsGood(bad), bad.State == history.Undecided && mayHaveBeenGood: // later syncs would still install it, so a newer revision must supersede it
		return false
	case bad.IsFailedOrCancelled():
		return true
	}

	// If the rollout continues on other machines, the version can still become good. The selected machines would then
	// catch up with it, unless the rollback gives them a later number.
	return rollbackCoversRing(r, rollback)
}

// targetsDifferentGoodVersion reports whether --to asks for more than undoing the bad version. For example, v3 failed and the
// machines would otherwise have v2, but the user asks for v1. Aborting v3 is then not enough, because the machines that
// never started v3 need an order too.
func targetsDifferentGoodVersion(r *history.Release, rollback Rollback) bool {
	others := assignableVersionsWithout(r, rollback.From)
	return rollback.HasExplicitToVersion && slices.ContainsFunc(r.MachinesOf(rollback.Selection), func(m *history.Machine) bool {
		target := others.Assign(m).Target
		return target == nil || target.Version != rollback.To.Version
	})
}

func assignableVersionsWithout(r *history.Release, bad *history.Revision) history.AssignableVersions {
	return slices.DeleteFunc(r.AssignableVersions(), func(v *history.Revision) bool { return v == bad })
}

// orderMayHaveStarted reports whether a machine may have started an order. It assumes so for a retry, because the plane no
// longer shows what happened in the earlier rounds.
func orderMayHaveStarted(o wire.OrderRecord) bool {
	isRetry := o.ID != o.Batch
	return o.ClaimedAt != nil || o.OutcomeLostInRestore() || isRetry
}

// needsRollback reports whether a machine needs an order to get back to a good version when "bad" is aborted. "target"
// is the version that it would have without the bad one, or nil.
func needsRollback(r *history.Release, m *history.Machine, bad, target *history.Revision) bool {
	var wanted int64
	if target != nil {
		wanted = target.Mark().Number
	}

	for _, o := range m.Report.Orders {
		if !history.IsOrderOf(o, r.Name) || o.Release.Number <= wanted {
			continue
		}
		staysOpen := releasestate.IsOrderOpen(&o) && *o.Release != bad.Mark()
		if orderMayHaveStarted(o) || staysOpen {
			return true
		}
	}

	mayBeForgotten := bad.Batch == nil || r.Rights.Now.Sub(time.UnixMilli(bad.Number)) > history.OrderLifetime
	hasResult := slices.ContainsFunc(bad.SignedResults, func(result history.SignedResult) bool { return result.Machine == m.ID })
	switch {
	case m.InstalledVersion(r.Name).Number > wanted:
		return true
	case hasResult && bad.Mark().Number > wanted: // the machine ran it, but its last check-in may still show the earlier version
		return true
	case m.LatestOrderFor(bad) == nil && mayBeForgotten: // the plane cannot show that the machine never began
		return true
	case target == nil: // only the bad version has brought the machine into the release
		return false
	}

	return m.LacksVersionAndOrder(target) || r.CheckNotHeldOrUndecided(target) != nil
}

// MachinesToRollBack returns the machines that need an order when a rollback aborts a rollout. It skips frozen machines, unless
// the user selected them by name.
func MachinesToRollBack(r *history.Release, rollback Rollback) []*history.Machine {
	others := assignableVersionsWithout(r, rollback.From)
	return history.Filter(UnfrozenOrNamed(r, r.MachinesOf(rollback.Selection), rollback.TypedSelection), func(m *history.Machine) bool {
		return needsRollback(r, m, rollback.From, others.Assign(m).Target)
	})
}

// secondRollbackWarning returns a warning if the selected machines were already rolled back to their current version. The
// user may be repeating the command without meaning to go back further.
func secondRollbackWarning(r *history.Release, rollback Rollback) string {
	if !history.IsGood(rollback.From) {
		return ""
	}
	all := r.AssignableVersions()
	for _, m := range r.MachinesOf(rollback.Selection) {
		latest := all.Assign(m).LatestSelecting
		wasRolledBack := latest != nil && (latest.AbortsNumber != 0 || latest.IsAborted())
		if wasRolledBack {
			return fmt.Sprintf("%s was already rolled back to %s; this rolls it back further, to %s", r.Name, rollback.From.Version, rollback.To.Version)
		}
	}
	return ""
}

// WaitingOrdersFor returns the machine's unclaimed orders for a version.
func WaitingOrdersFor(m *history.Machine, v *history.Revision) []wire.OrderRecord {
	return slices.DeleteFunc(m.WaitingOrders(v.Release), func(o wire.OrderRecord) bool { return *o.Release != v.Mark() })
}
