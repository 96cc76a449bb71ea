package release

import (
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
)

// A version that is not good is no machine's target. A rollback therefore only has to abort its rollout: it ends the version,
// cancels the waiting orders, and publishes the earlier version for just the machines that may have changed. The other
// machines keep the number that they have, so no sync sends them anything.
//
// The verdict is stored first and the rollback last. After a crash between them, the same command does the rest.

func (v *Revision) isAborted() bool { return v.hasEnded() && v.verdict != nil && v.verdict.doc.Aborted }

// restores reports whether v has returned some machines to the version that the other machines never left.
func (v *Revision) restores(other *Revision) bool {
	return v.Aborts != 0 && isGood(v) && v.Version == other.Version
}

// abortedBy returns the readable revision whose rollout a good rollback has ended, or nil.
func (r *Release) abortedBy(rollback *Revision) *Revision {
	if bad := r.revision(rollback.Aborts); bad != nil && bad.body != nil && isGood(rollback) {
		return bad
	}
	return nil
}

// isRolledBack reports whether a version is aborted, and its rollback is good or has needed no order.
func (r *Release) isRolledBack(bad *Revision) bool {
	switch {
	case !bad.isAborted():
		return false
	case slices.ContainsFunc(r.revisions, func(v *Revision) bool { return v.Aborts == bad.Number && isGood(v) }):
		return true
	case bad.body == nil, slices.ContainsFunc(r.machines, func(m *machine) bool { return len(m.waitingForVersion(bad)) > 0 }):
		return false
	}
	withFrozen := Selection{Names: labelsOf(r.machines)}
	return len(r.toRollBack(Rollback{from: bad, For: r.ringOf(bad), typed: withFrozen})) == 0
}

// machinesOf returns the machines of a selection that is known to be valid.
func (r *Release) machinesOf(s Selection) []*machine {
	machines, _ := s.choose(r.machines)
	return machines
}

// coversRing reports whether a rollback selects all machines of the version that it leaves.
func (r *Release) coversRing(rollback Rollback) bool {
	ring := keep(r.machinesOf(r.ringOf(rollback.from)), rollback.from.selects)
	selected, _ := rollback.For.choose(ring) // ChooseRollback has parsed it
	return len(selected) == len(ring)
}

// canAbort reports whether a rollback can spare the machines that have not begun the bad version.
func (r *Release) canAbort(rollback Rollback) bool {
	bad := rollback.from
	mayHaveBeenGood := bad.proved || bad.batch == nil
	switch {
	case !r.rings, !r.planeHasRings, bad.body == nil: // the rollback cannot select single machines
		return false
	case bad.TakesBack != 0, bad.Aborts != 0: // the command repeats an unfinished rollback
		return false
	case isGood(bad), bad.state == Undecided && mayHaveBeenGood: // only a later number keeps machines from catching up with it
		return false
	case bad.hasEnded():
		return true
	}
	// If the version goes on for other machines, it can still become good, and the selected machines need a later number.
	return r.coversRing(rollback)
}

// leavesGoodVersion reports whether --to names another version than a machine would have without the bad version.
func (r *Release) leavesGoodVersion(rollback Rollback) bool {
	others := r.candidatesWithout(rollback.from)
	return rollback.exact && slices.ContainsFunc(r.machinesOf(rollback.For), func(m *machine) bool {
		target := others.assign(m).target
		return target == nil || target.Version != rollback.To.Version
	})
}

func (r *Release) candidatesWithout(bad *Revision) candidates {
	return slices.DeleteFunc(r.candidates(), func(v *Revision) bool { return v == bad })
}

// mayHaveBegun reports whether a machine may have run an order. A retry hides what happened in the earlier rounds.
func mayHaveBegun(o wire.OrderRecord) bool {
	isRetry := o.ID != o.Batch
	return o.ClaimedAt != nil || o.MayHaveRun() || isRetry
}

// needsRollback reports whether a machine needs an order to be at a good version. target is the version that the machine
// should have without the bad version, or nil.
func (r *Release) needsRollback(m *machine, bad, target *Revision) bool {
	var wanted int64
	if target != nil {
		wanted = target.Mark().Number
	}
	for _, o := range m.report.Orders {
		if !isOrderOf(o, r.Name) || o.Release.Number <= wanted {
			continue
		}
		staysOpen := standing.IsOpen(&o) && *o.Release != bad.Mark()
		if mayHaveBegun(o) || staysOpen {
			return true
		}
	}
	mayBeForgotten := bad.batch == nil || r.rights.now.Sub(time.UnixMilli(bad.Number)) > orderLife
	hasResult := slices.ContainsFunc(bad.signed, func(result signedResult) bool { return result.Machine == m.ID })
	switch {
	case m.has(r.Name).Number > wanted:
		return true
	case hasResult && bad.Mark().Number > wanted: // a late check can still report the earlier version
		return true
	case m.orderFor(bad) == nil && mayBeForgotten: // the plane cannot show that the machine never began
		return true
	case target == nil: // only the bad version has brought the machine into the release
		return false
	}
	return m.lacks(target) || r.checkUsable(target) != nil
}

// toRollBack returns the selected machines that need an order.
func (r *Release) toRollBack(rollback Rollback) []*machine {
	others := r.candidatesWithout(rollback.from)
	return keep(r.unfrozen(r.machinesOf(rollback.For), rollback.typed), func(m *machine) bool {
		return r.needsRollback(m, rollback.from, others.assign(m).target)
	})
}

// doubtSecondRollback returns Plan.Doubt if machines have just returned to the good version that they would now leave.
func (r *Release) doubtSecondRollback(rollback Rollback) string {
	if !isGood(rollback.from) {
		return ""
	}
	all := r.candidates()
	for _, m := range r.machinesOf(rollback.For) {
		if latest := all.assign(m).latest; latest != nil && (latest.Aborts != 0 || latest.isAborted()) {
			return fmt.Sprintf("%s is already back at %s, and this goes further back, to %s", r.Name, rollback.from.Version, rollback.To.Version)
		}
	}
	return ""
}
