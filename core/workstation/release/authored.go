package release

import (
	"cmp"
	"context"
	"slices"

	"fleet.example/fleet/core/workstation/release/history"
)

// WorkOf returns the versions that rely on the keys with these fingerprints, and that machines have, await or should have.
func (b *Book) WorkOf(keys ...string) (list []history.Authored) {
	for _, r := range b.releases {
		inForce := r.InForce()
		for _, v := range r.Versions() {
			if v.Promotes != 0 {
				continue
			}
			work := history.Authored{Version: v.Mark(), Good: history.IsGood(v), Did: r.PartOf(v, keys)}
			if slices.Contains(keys, v.AuthorKey()) {
				work.Did = cmp.Or(work.Did, "published it") // a removal can have waiting orders too
				r.AddMachinesTo(&work, v)
			}
			isNeeded := history.Find(inForce, func(other *history.Revision) bool { return other.Mark() == v.Mark() }) != nil
			for _, revision := range r.Revisions {
				if revision.Mark() == v.Mark() {
					work.Did = cmp.Or(work.Did, r.PartOf(revision, keys))
				} else if r.OverridesEntries(revision, v) && r.ReliesOn(revision, keys) {
					work.Did = cmp.Or(work.Did, "signed its files of --each")
				}
			}
			if isNeeded && !v.Removes() && work.Did != "" || len(work.Checks)+len(work.Unbound)+len(work.Waiting) > 0 {
				list = append(list, work)
			}
		}
	}
	return list
}

// KeepGood makes the caller the author of the good versions that rely on these keys, before or after their removal. It skips
// work that its author was never allowed to publish.
func (b *Book) KeepGood(ctx context.Context, keys ...string) (steps []Step, failed error) {
	for _, r := range b.releases {
		revisions := slices.DeleteFunc(r.InUse(), func(v *history.Revision) bool { return !history.IsGood(v) || !r.ReliesOn(v, keys) || !r.WasAllowed(v) })
		if len(revisions) == 0 {
			continue
		}
		var done []Step
		err := cmp.Or(b.requireAdmin(r), r.CheckComplete())
		if err == nil {
			done, err = b.adopt(ctx, r, revisions, keys)
		}
		steps = append(steps, done...)
		failed = cmp.Or(failed, err)
	}
	return steps, failed
}
