package release

import (
	"cmp"
	"context"
	"slices"

	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
)

// Authored is a version that relies on a key.
type Authored struct {
	Version wire.ReleaseMark
	Good    bool
	Did     string             // what the key did to the version, such as "published it"
	Checks  []string           // the names of the machines that run a check that the key wrote
	Unbound []string           // likewise, where the check does not end with the key
	Waiting []wire.OrderRecord // the waiting orders with work that the key wrote
}

// reliesOn reports whether a revision would be held after the removal of these keys.
func (r *Release) reliesOn(v *Revision, keys []string) bool { return r.partOf(v, keys) != "" }

// partOf returns Authored.Did for a revision, or "" if the revision does not rely on these keys.
func (r *Release) partOf(v *Revision, keys []string) string {
	addsEntries := func(o object) bool {
		return o.kind == kindEntries && v.uses(o) && slices.Contains(keys, r.rights.signerOf(o))
	}
	switch {
	case v.removes():
		return ""
	case v.isBy(keys) && v.Promotes != 0:
		return "promoted it"
	case v.isBy(keys) && !v.NewEntries:
		return "published or kept it"
	case v.isBy(keys), slices.ContainsFunc(r.objects, addsEntries):
		return "signed its files of --each"
	case isGood(v) && v.verdict != nil && slices.Contains(keys, v.verdict.signer):
		return "signed that it is good"
	}
	return ""
}

// WorkOf returns the versions that rely on the keys with these fingerprints, and that machines have, await or should have.
func (b *Book) WorkOf(keys ...string) (list []Authored) {
	for _, r := range b.releases {
		inForce := r.inForce()
		for _, v := range r.history() {
			if v.Promotes != 0 {
				continue
			}
			work := Authored{Version: v.Mark(), Good: isGood(v), Did: r.partOf(v, keys)}
			if slices.Contains(keys, v.author()) {
				work.Did = cmp.Or(work.Did, "published it") // a removal can have waiting orders too
				r.addMachinesTo(&work, v)
			}
			isNeeded := find(inForce, func(other *Revision) bool { return other.Mark() == v.Mark() }) != nil
			for _, revision := range r.revisions {
				if revision.Mark() == v.Mark() {
					work.Did = cmp.Or(work.Did, r.partOf(revision, keys))
				} else if r.overridesEntries(revision, v) && r.reliesOn(revision, keys) {
					work.Did = cmp.Or(work.Did, "signed its files of --each")
				}
			}
			if isNeeded && !v.removes() && work.Did != "" || len(work.Checks)+len(work.Unbound)+len(work.Waiting) > 0 {
				list = append(list, work)
			}
		}
	}
	return list
}

func (r *Release) addMachinesTo(work *Authored, v *Revision) {
	for _, m := range r.machines {
		switch has := m.has(r.Name); {
		case has.Number != v.Number || !v.hasCheck():
		case has.CheckUnbound || !m.report.Rings: // an agent without rings knows no authors either
			work.Unbound = append(work.Unbound, m.label())
		default:
			work.Checks = append(work.Checks, m.label())
		}
		for _, o := range m.waitingFor(r.Name) {
			if *o.Release == v.Mark() {
				work.Waiting = append(work.Waiting, o)
			}
		}
	}
}

// KeepGood makes the caller the author of the good versions that rely on these keys, before or after their removal. It skips
// work that its author was never allowed to publish.
func (b *Book) KeepGood(ctx context.Context, keys ...string) (steps []Step, failed error) {
	for _, r := range b.releases {
		revisions := slices.DeleteFunc(r.inUse(), func(v *Revision) bool { return !isGood(v) || !r.reliesOn(v, keys) || !r.wasAllowed(v) })
		if len(revisions) == 0 {
			continue
		}
		var done []Step
		err := cmp.Or(b.requireAdmin(r), r.checkComplete())
		if err == nil {
			done, err = b.adopt(ctx, r, revisions, keys)
		}
		steps = append(steps, done...)
		failed = cmp.Or(failed, err)
	}
	return steps, failed
}

func (r *Release) wasAllowed(v *Revision) bool {
	if v.body == nil {
		return false
	}
	job := v.body.job()
	return slices.ContainsFunc(r.rights.past[v.author()], func(key wire.Signer) bool { return order.WithinLimits(key, job.Sample(r.rights.now)) == nil })
}
