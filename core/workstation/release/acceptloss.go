package release

import (
	"cmp"
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/storage"
)

// This file lets a full member accept that the depot has lost revisions, for example after a restore. The member signs
// an index that omits them. Its number is the current time, so it also covers lost revisions that only a colleague or
// an offline machine has seen. The release then continues from what the depot has, and a machine keeps a lost version
// or per-machine file until it gets a later one (planner/lostversion.go).
//
// A team that is not upgraded may use programs that ignore indexes, so it can close a gap only with fleet run
// --accept-gap.

const forgottenNote = "fleet will discard the lost changes, including any that only an absent machine knows about.\n" +
	"  Repeat the ones that you still want: versions, new per-machine files, and fleet release back, promote or rm."

// AcceptLossSinceBackup prints the revisions that the depot lost when it was restored from a backup, and records that the releases
// continue without them. It creates no orders. A gap from before the backup stays open, because the restore does not
// explain it.
func (s *Snapshot) AcceptLossSinceBackup(ctx context.Context, backupAt time.Time) error {
	accepted := false
	for _, r := range s.releases {
		switch missing := r.CheckNoBlockingGap(); {
		case r.CheckExists() == nil:
			if err := s.acceptGapsFrom(ctx, r, backupAt.UnixMilli()); err != nil {
				return err
			}
			accepted = true
		case missing != nil:
			s.client.Progress.Notef("%s; for the next step, run: fleet release ls %s", missing, r.Name)
		}
	}

	if accepted {
		s.client.Progress.Notef(forgottenNote)
	}

	return nil
}

// acceptAllGaps closes all gaps of a release. It writes an index even if this workstation sees no gap, because a job may know a
// lost revision that nobody else has seen.
func (s *Snapshot) acceptAllGaps(ctx context.Context, r *history.Release) error {
	if r.CheckExists() != nil {
		s.client.Progress.Notef("The depot has no version of %s. If you mistyped the name, fleet release ls shows the correct one.", r.Name)
	}
	if err := s.acceptGapsFrom(ctx, r, 0); err != nil || s.client.DryRun {
		return err
	}
	s.client.Progress.Notef(forgottenNote)
	return nil
}

// acceptGapsFrom closes the gaps whose numbers are at least "from".
func (s *Snapshot) acceptGapsFrom(ctx context.Context, r *history.Release, from int64) error {
	// An outdated member list can also cause a gap.
	if err := cmp.Or(s.shelf.RequireFullKey(r, "--accept-gap"), s.shelf.CheckMemberListCurrent(ctx)); err != nil {
		return err
	}

	for _, line := range r.DescribeLoss(from) {
		s.client.Progress.Notef("%s", line)
	}

	index := r.IndexAcceptingGaps(s.shelf.NewHeader(history.KindIndex, r.Name, r.NextNumber(time.Now())), from)
	if !s.client.DryRun {
		if err := storage.SignAndStoreDocument(ctx, s.shelf, r, index, "that "+r.Name+" continues from the versions in the depot"); err != nil {
			return err
		}
	}

	r.Indexes = append(r.Indexes, index)
	r.Gaps = slices.DeleteFunc(r.Gaps, func(g history.Gap) bool { return r.IndexExplainsAbsence(g.RevisionNumber) })
	return nil
}
