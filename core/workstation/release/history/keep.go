package history

import (
	"cmp"
	"slices"
)

// InUse returns the revisions that machines get now or after one rollback, and the revisions that supply their entries.
func (r *Release) InUse() []*Revision {
	withFiles := r.Needed(FewestGood)
	for _, m := range r.Machines {
		if v := r.FrozenAt(m); v != nil && !slices.Contains(withFiles, v) {
			withFiles = append(withFiles, v, cmp.Or(v.Base, v))
		}
	}
	sets := r.NeededSets(withFiles)
	return slices.DeleteFunc(slices.Clone(r.Revisions), func(v *Revision) bool {
		ownsSet := sets[v.Number] && IsGood(v) && r.Rights.WasFull(v.EntriesBy)
		return !slices.Contains(withFiles, v) && !v.NewEntries && !ownsSet
	})
}

// ToKeep returns the revisions that are held or undecided.
func (r *Release) ToKeep() []*Revision {
	return slices.DeleteFunc(r.InUse(), func(v *Revision) bool {
		if r.CheckNotHeld(v) != nil {
			return v.Unreadable != nil && !slices.Contains(r.InForce(), v)
		}
		return v.State != Undecided || !v.CanBeKept() && !slices.Contains(r.InForce(), v)
	})
}

// IsBy reports whether one of these keys has signed a revision, or has written its work.
func (v *Revision) IsBy(keys []string) bool {
	return slices.Contains(keys, v.Signer) || slices.Contains(keys, v.Author)
}
