package release

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/workstation/view"
)

// A full member ends a gap with an index that leaves the lost revisions out. The index has the present time as its number, so
// it also covers the revisions that only a colleague or a sleeping machine has seen. The release then goes on from what the
// depot has. A machine keeps a lost version or entry until it gets a later one (keptloss.go).
//
// A team that is not upgraded can have programs that read no index. Only fleet run --accept-gap ends its gaps.

const forgottenNote = "fleet forgets the lost changes, also those that only an absent machine knows.\n" +
	"  Repeat the ones that you still want: versions, new files of --each, and fleet release back, promote or rm."

// span has the numbers from First to Last, inclusive.
type span struct {
	First int64 `json:"first"`
	Last  int64 `json:"last"`
}

// AcceptLoss prints the revisions that the depot has lost since a backup, and records that the releases continue without
// them. It leaves no order. A gap from before the backup stays open, because the restore does not explain it.
func (b *Book) AcceptLoss(ctx context.Context, backupAt time.Time) error {
	accepted := false
	for _, r := range b.releases {
		switch missing := r.checkComplete(); {
		case r.rings && r.CheckExists() == nil:
			if err := b.acceptLoss(ctx, r, backupAt.UnixMilli()); err != nil {
				return err
			}
			accepted = true
		case missing != nil:
			b.client.Progress.Notef("%s; for the next step, run: fleet release ls %s", missing, r.Name)
		}
	}
	if accepted {
		b.client.Progress.Notef(forgottenNote)
	}
	return nil
}

// acceptGap closes all gaps of a release. It writes an index even if this computer sees no gap, because a job may know a
// lost revision that nobody else has seen.
func (b *Book) acceptGap(ctx context.Context, r *Release) error {
	if !r.rings {
		return fault.Of(r.requireRings("fleet release sync --accept-gap")).WithSteps(remedy.Fix(republishHint))
	}
	if r.CheckExists() != nil {
		b.client.Progress.Notef("The depot has no version of %s. If the name is mistyped, fleet release ls shows the right one.", r.Name)
	}
	if err := b.acceptLoss(ctx, r, 0); err != nil || b.client.DryRun {
		return err
	}
	b.client.Progress.Notef(forgottenNote)
	return nil
}

// acceptLoss closes the gaps whose numbers are at least "from".
func (b *Book) acceptLoss(ctx context.Context, r *Release, from int64) error {
	if err := cmp.Or(b.shelf.requireFull(r, "--accept-gap"), b.shelf.checkMaySeal(ctx)); err != nil { // an old list also explains a gap
		return err
	}
	for _, line := range r.describeLoss(from) {
		b.client.Progress.Notef("%s", line)
	}
	index := r.indexWithoutGaps(b.shelf.header(kindIndex, r.Name, r.nextNumber(time.Now())), from)
	if !b.client.DryRun {
		if err := writeDocument(ctx, b.shelf, r, index, "that "+r.Name+" goes on from what the depot has"); err != nil {
			return err
		}
	}
	r.indexes = append(r.indexes, index)
	r.gaps = slices.DeleteFunc(r.gaps, func(g gap) bool { return r.wasRemoved(g.number) })
	return nil
}

// indexWithoutGaps returns the index that accepts the loss of the revisions from a number on.
func (r *Release) indexWithoutGaps(h header, from int64) indexDoc {
	index := indexDoc{header: h, From: from, Lost: []span{{max(from, r.head()+1), h.Number}}}
	for _, v := range r.revisions {
		index.Kept = append(index.Kept, v.Number)
	}
	for _, g := range r.gaps {
		if g.number < from {
			index.Kept = append(index.Kept, g.number)
		} else if g.number < r.head() {
			index.Lost = append(index.Lost, span{g.number, g.number})
		}
	}
	return index
}

// describeLoss tells a person about the gaps from a number on, and what follows from accepting them.
func (r *Release) describeLoss(from int64) (lines []string) {
	for _, g := range slices.Backward(r.gaps) {
		if g.number < from {
			continue
		}
		line := "The depot has lost " + r.nameOf(g)
		if having := keep(r.machines, func(m *machine) bool { return m.has(r.Name).Number == g.number }); len(having) > 0 {
			line += "; it stays on " + view.Names(labelsOf(having)) + " until the next version"
		}
		if having := keep(r.machines, func(m *machine) bool { return m.has(r.Name).Entry == g.number }); len(having) > 0 {
			line += "; its files of --each stay on " + view.Names(labelsOf(having))
		}
		lines = append(lines, line+".")
	}
	if len(lines) == 0 {
		return nil
	}
	if !r.exists() {
		return append(lines, fmt.Sprintf("  No version of %s is left for other machines. Publish it again, with --each if it had such files.", r.Name))
	}
	return append(lines, "  Other and new machines get the good versions that the depot has: fleet release ls "+r.Name)
}

// lostSpans returns the numbers whose loss members have accepted.
func (r *Release) lostSpans() (all []span) {
	for _, index := range r.indexes {
		for _, s := range index.Lost {
			if !slices.Contains(all, s) {
				all = append(all, s)
			}
		}
	}
	return all
}

// isLost reports whether a member has accepted the loss of the revision with this number.
func (r *Release) isLost(number int64) bool {
	covers := func(s span) bool { return s.First <= number && number <= s.Last }
	return slices.ContainsFunc(r.lostSpans(), covers) && r.wasRemoved(number) && r.revision(number) == nil
}

// hasLossAfter reports whether a member has accepted a loss since a revision was signed.
func (r *Release) hasLossAfter(v *Revision) bool {
	return slices.ContainsFunc(r.lostSpans(), func(s span) bool { return s.Last > v.Number })
}
