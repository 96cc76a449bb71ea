package history

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
)

// Authored describes a version that depends on a given key, so that an administrator can see what removing the key
// would affect.
type Authored struct {
	Version wire.ReleaseMark
	Good    bool
	Held    bool               // it, or one of its promotions, is on hold now
	Did     string             // what the key did to the version, such as "published it"
	Checks  []string           // the names of the machines that run a check that the key wrote
	Unbound []string           // like Checks, but these machines keep running the check after the key is removed
	Waiting []wire.OrderRecord // the waiting orders for a version that the key wrote
}

// ReliesOn reports whether a revision depends on one of these keys, so that removing them from the team would put it on
// hold.
func (r *Release) ReliesOn(v *Revision, keys []string) bool { return r.PartOf(v, keys) != "" }

// PartOf describes what these keys contributed to a revision, such as "promoted it", for Authored.Did. It returns "" if
// the revision does not depend on them.
func (r *Release) PartOf(v *Revision, keys []string) string {
	addsEntries := func(o Object) bool {
		return o.Kind == KindEntries && v.Uses(o) && slices.Contains(keys, r.Rights.SignerOf(o))
	}

	switch {
	case v.Removes():
		return ""
	case v.IsBy(keys) && v.Promotes != 0:
		return "promoted it"
	case v.IsBy(keys) && !v.NewEntries:
		return "published or kept it"
	case v.IsBy(keys), slices.ContainsFunc(r.Objects, addsEntries):
		return "signed its per-machine files"
	case IsGood(v) && v.Verdict != nil && slices.Contains(keys, v.Verdict.Signer):
		return "marked it as good"
	}

	return ""
}

// AddMachinesTo fills in work.Checks and work.Unbound with the machines that run v's health check, and work.Waiting
// with the orders for v that are still waiting.
func (r *Release) AddMachinesTo(work *Authored, v *Revision) {
	for _, m := range r.Machines {
		switch has := m.Installed(r.Name); {
		case has.Number != v.Number || !v.HasCheck():
		case has.CheckUnbound || !m.Report.SupportsRings: // an agent that predates rings does not track who wrote a check
			work.Unbound = append(work.Unbound, m.DisplayName())
		default:
			work.Checks = append(work.Checks, m.DisplayName())
		}

		for _, o := range m.WaitingFor(r.Name) {
			if *o.Release == v.Mark() {
				work.Waiting = append(work.Waiting, o)
			}
		}
	}
}

// WasAllowed reports whether the version's author was ever allowed to run its command, under the key's current limits
// or earlier ones. The depot cannot read a version, so a job can store one that exceeds its limits. An administrator
// must not adopt such a version automatically, because machines would then run it.
func (r *Release) WasAllowed(v *Revision) bool {
	if v.Content == nil {
		return false
	}
	sample := v.Content.Work.Sample(v.Content.Env, v.Content.Input, r.Rights.Now)
	return slices.ContainsFunc(r.Rights.past[v.AuthorKey()], func(key wire.Signer) bool { return order.CheckLimits(key, sample) == nil })
}

// WorkOf returns the versions that would be affected if the keys with these fingerprints left the team. There are two
// kinds. A version that machines should have would be put on hold if it depends on one of the keys (see PartOf). And
// any version that one of the keys wrote is affected while machines still run its health check or have waiting orders
// for it.
func (r *Release) WorkOf(keys []string) (list []Authored) {
	inForce := r.InForce()
	for _, v := range r.Versions() {
		if v.Promotes != 0 {
			continue
		}

		work := Authored{Version: v.Mark(), Good: IsGood(v), Did: r.PartOf(v, keys)}
		if slices.Contains(keys, v.AuthorKey()) {
			work.Did = cmp.Or(work.Did, "published it") // a removal can have waiting orders too
			r.AddMachinesTo(&work, v)
		}

		isNeeded := Find(inForce, func(other *Revision) bool { return other.Mark() == v.Mark() }) != nil
		for _, revision := range r.Revisions {
			if revision.Mark() == v.Mark() {
				work.Did = cmp.Or(work.Did, r.PartOf(revision, keys))
				work.Held = work.Held || r.CheckNotHeld(revision) != nil
			} else if r.OverridesEntries(revision, v) && r.ReliesOn(revision, keys) {
				work.Did = cmp.Or(work.Did, "signed its per-machine files")
			}
		}

		if (isNeeded && work.Did != "") || len(work.Checks)+len(work.Unbound)+len(work.Waiting) > 0 {
			list = append(list, work)
		}
	}

	return list
}

// GoodWorkOf returns the revisions that an administrator can adopt when these keys leave the team: those that are good,
// are in use (see InUse), and depend on one of the keys. It skips a revision whose command its author was never allowed
// to run.
func (r *Release) GoodWorkOf(keys []string) []*Revision {
	return slices.DeleteFunc(r.InUse(), func(v *Revision) bool { return !IsGood(v) || !r.ReliesOn(v, keys) || !r.WasAllowed(v) })
}
