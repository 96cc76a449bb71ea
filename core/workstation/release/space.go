package release

import (
	"context"
	"errors"
	"slices"

	"fleet.example/fleet/core/depot"
)

// isCrowded reports whether the depot, or the share of a job that has files in this release, has no room for spare versions.
func (r *Release) isCrowded(usage *depot.Usage) bool {
	if usage == nil {
		return false
	}
	return usage.IsCrowded() || slices.ContainsFunc(usage.Shares, func(share depot.Share) bool {
		return share.IsCrowded() && find(r.revisions, func(v *Revision) bool { return v.signer == share.Key }) != nil
	})
}

// onMachines returns the revisions that machines have, and those that their hotfixes have replaced.
func (r *Release) onMachines() (list []*Revision) {
	marks := map[int64]bool{}
	frozen := map[*Revision]bool{} // a frozen machine may belong to its version only by a promotion
	for _, m := range r.machines {
		marks[m.has(r.Name).Number] = true
		frozen[r.frozenAt(m)] = true
	}
	for _, v := range r.revisions {
		if marks[v.Number] || frozen[v] {
			list = append(list, v)
			list = append(list, r.replacedBy(v)...)
		}
	}
	return list
}

// withInstalled adds the result of onMachines, because the next patch starts from one of those versions, or a rollback
// returns to it.
func (r *Release) withInstalled(needed []*Revision) []*Revision {
	if !r.rings || !r.exists() {
		return needed
	}
	numbers := map[int64]bool{}
	for _, v := range slices.Concat(needed, r.onMachines()) {
		numbers[v.Number] = true
	}
	return slices.DeleteFunc(slices.Clone(r.revisions), func(v *Revision) bool { return !numbers[v.Number] })
}

// withSpace runs a step of a publication. If the depot is full, it frees what nothing needs, and runs the step again.
func (s *sender) withSpace(ctx context.Context, r *Release, v *Revision, step func() error) error {
	err := step()
	if !depot.IsFull(err) {
		return err
	}
	if err := s.freeSpare(ctx, r, v); err != nil {
		s.client.Progress.Notef("fleet: cannot free space in the depot: %v", err)
	}
	return step()
}

// freeSpare frees the spare versions of all releases, and the files of batches that need no retry.
func (s *sender) freeSpare(ctx context.Context, r *Release, v *Revision) error {
	failed := s.client.FreeTeamFiles(ctx, s.client.Depot)
	if v.Files == v.Number { // any other revision can rely on a version that still looks spare
		failed = errors.Join(failed, s.shelf.removeUnneeded(ctx, r, fewestGood))
	}
	all, err := Open(ctx, s.client)
	if err != nil {
		return errors.Join(failed, err)
	}
	for _, other := range all.releases {
		if other.Name != r.Name {
			failed = errors.Join(failed, all.shelf.removeUnneeded(ctx, other, fewestGood))
		}
	}
	return failed
}
