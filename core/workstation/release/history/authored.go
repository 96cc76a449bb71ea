package history

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
)

// KeyDependency describes a version that depends on a given key, so that an administrator can see what removing the key
// would affect.
type KeyDependency struct {
	Version              wire.ReleaseMark
	Good                 bool
	Held                 bool               // it, or one of its promotions, is on hold now
	ContributionText     string             // what the key did to the version, such as "published it"
	MachinesLosingCheck  []string           // the names of the machines that run a check that the key wrote
	MachinesKeepingCheck []string           // like MachinesLosingCheck, but these machines keep running the check after the key is removed
	WaitingOrders        []wire.OrderRecord // the waiting orders for a version that the key wrote
}

// DependsOnKeys reports whether a revision depends on one of these keys, so that removing them from the team would put it on
// hold.
func (r *Release) DependsOnKeys(v *Revision, keys []string) bool {
	return r.DescribeContribution(v, keys) != ""
}

// DescribeContribution describes what these keys contributed to a revision, such as "promoted it", for
// KeyDependency.ContributionText. It returns "" if the revision does not depend on them.
func (r *Release) DescribeContribution(v *Revision, keys []string) string {
	addsEntries := func(o Object) bool {
		return o.Kind == KindEntries && v.Uses(o) && slices.Contains(keys, r.Rights.ClaimedSignerOf(o))
	}

	switch {
	case v.IsRemoval():
		return ""
	case v.IsSignedOrAuthoredBy(keys) && v.PromotesNumber != 0:
		return "promoted it"
	case v.IsSignedOrAuthoredBy(keys) && !v.OnlyNewEntries:
		return "published or kept it"
	case v.IsSignedOrAuthoredBy(keys), slices.ContainsFunc(r.AuthorizedObjects, addsEntries):
		return "signed its per-machine files"
	case IsGood(v) && v.MemberVerdict != nil && slices.Contains(keys, v.MemberVerdict.Signer):
		return "marked it as good"
	}

	return ""
}

// AddChecksAndWaitingOrders fills in "work" with the machines that run v's health check, and
// with the orders for v that are still waiting.
func (r *Release) AddChecksAndWaitingOrders(work *KeyDependency, v *Revision) {
	for _, m := range r.TeamMachines {
		switch has := m.InstalledVersion(r.Name); {
		case has.Number != v.Number || !v.HasHealthCheck():
		case has.CheckUnboundToAuthor || !m.Report.SupportsRings: // an agent that predates rings does not track who wrote a check
			work.MachinesKeepingCheck = append(work.MachinesKeepingCheck, m.DisplayName())
		default:
			work.MachinesLosingCheck = append(work.MachinesLosingCheck, m.DisplayName())
		}

		for _, o := range m.WaitingOrders(r.Name) {
			if *o.Release == v.Mark() {
				work.WaitingOrders = append(work.WaitingOrders, o)
			}
		}
	}
}

// EverWithinAuthorLimits reports whether the version's author was ever allowed to run its command, under the key's current limits
// or earlier ones. The depot cannot read a version, so a job can store one that exceeds its limits. An administrator
// must not adopt such a version automatically, because machines would then run it.
func (r *Release) EverWithinAuthorLimits(v *Revision) bool {
	if v.OpenedBody == nil {
		return false
	}
	sample := v.OpenedBody.Work.SampleOrder(v.OpenedBody.Env, v.OpenedBody.Input, r.Rights.Now)
	return slices.ContainsFunc(r.Rights.pastRightsByKey[v.AuthorKey()], func(key wire.Signer) bool { return orderformat.CheckSignerLimits(key, sample) == nil })
}

// VersionsDependingOnKeys returns the versions that would be affected if the keys with these fingerprints left the team.
// There are two kinds. A version that machines should have would be put on hold if it depends on one of the keys (see
// DescribeContribution). And any version that one of the keys wrote is affected while machines still run its health check
// or have waiting orders for it.
func (r *Release) VersionsDependingOnKeys(keys []string) (list []KeyDependency) {
	inForce := r.VersionsInForce()
	for _, v := range r.VersionsAndPromotions() {
		if v.PromotesNumber != 0 {
			continue
		}

		work := KeyDependency{Version: v.Mark(), Good: IsGood(v), ContributionText: r.DescribeContribution(v, keys)}
		if slices.Contains(keys, v.AuthorKey()) {
			work.ContributionText = cmp.Or(work.ContributionText, "published it") // a removal can have waiting orders too
			r.AddChecksAndWaitingOrders(&work, v)
		}

		isNeeded := Find(inForce, func(other *Revision) bool { return other.Mark() == v.Mark() }) != nil
		for _, revision := range r.Revisions {
			if revision.Mark() == v.Mark() {
				work.ContributionText = cmp.Or(work.ContributionText, r.DescribeContribution(revision, keys))
				work.Held = work.Held || r.CheckNotHeld(revision) != nil
			} else if r.OverridesEntries(revision, v) && r.DependsOnKeys(revision, keys) {
				work.ContributionText = cmp.Or(work.ContributionText, "signed its per-machine files")
			}
		}

		hasNeededContribution := isNeeded && work.ContributionText != ""
		affectsMachines := len(work.MachinesLosingCheck)+len(work.MachinesKeepingCheck)+len(work.WaitingOrders) > 0
		if hasNeededContribution || affectsMachines {
			list = append(list, work)
		}
	}

	return list
}

// AdoptableRevisions returns the revisions that an administrator can adopt when these keys leave the team: those that are good,
// are in use (see RevisionsInUse), and depend on one of the keys. It skips a revision whose command its author was never allowed
// to run.
func (r *Release) AdoptableRevisions(keys []string) []*Revision {
	return slices.DeleteFunc(r.RevisionsInUse(), func(v *Revision) bool { return !IsGood(v) || !r.DependsOnKeys(v, keys) || !r.EverWithinAuthorLimits(v) })
}
