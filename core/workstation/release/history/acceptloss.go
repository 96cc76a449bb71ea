package history

import (
	"fmt"
	"slices"

	"fleet.example/fleet/core/text/phrase"
)

// RevisionRange is a range of revision numbers, from First to Last inclusive.
type RevisionRange struct {
	First int64 `json:"first"`
	Last  int64 `json:"last"`
}

// IndexWithoutGaps returns the index that a member signs to accept that the depot has lost revisions, for example after
// a restore. Once it is stored, the missing revisions numbered "from" or higher no longer count as gaps, and so no
// longer block the release. Gaps with a lower number stay open.
func (r *Release) IndexWithoutGaps(h Header, from int64) IndexDoc {
	index := IndexDoc{Header: h, From: from, Lost: []RevisionRange{{max(from, r.LastNumber()+1), h.Number}}}
	for _, v := range r.Revisions {
		index.Kept = append(index.Kept, v.Number)
	}

	for _, g := range r.Gaps {
		if g.Number < from {
			index.Kept = append(index.Kept, g.Number)
		} else if g.Number < r.LastNumber() {
			index.Lost = append(index.Lost, RevisionRange{g.Number, g.Number})
		}
	}

	return index
}

// DescribeLoss returns the lines that tell the user which revisions numbered "from" or higher the depot has lost, and
// what machines will get once the user accepts the loss.
func (r *Release) DescribeLoss(from int64) (lines []string) {
	for _, g := range slices.Backward(r.Gaps) {
		if g.Number < from {
			continue
		}
		line := "The depot has lost " + r.describeGap(g)
		if having := Filter(r.Machines, func(m *Machine) bool { return m.Installed(r.Name).Number == g.Number }); len(having) > 0 {
			line += "; it stays on " + phrase.JoinNamesTruncated(NamesOf(having)) + " until the next version"
		}
		if having := Filter(r.Machines, func(m *Machine) bool { return m.Installed(r.Name).EachEntryNumber == g.Number }); len(having) > 0 {
			line += "; its per-machine files stay on " + phrase.JoinNamesTruncated(NamesOf(having))
		}
		lines = append(lines, line+".")
	}

	if len(lines) == 0 {
		return nil
	}
	if !r.Exists() {
		return append(lines, fmt.Sprintf("  No version of %s remains for other machines. Publish it again, with --each if it had per-machine files.", r.Name))
	}

	return append(lines, "  Other and new machines get the good versions that remain in the depot: fleet release ls "+r.Name)
}

// LostRanges returns the ranges of revision numbers whose loss a member has accepted, as recorded in the indexes.
func (r *Release) LostRanges() (all []RevisionRange) {
	for _, index := range r.Indexes {
		for _, s := range index.Lost {
			if !slices.Contains(all, s) {
				all = append(all, s)
			}
		}
	}
	return all
}

// IsLost reports whether a member has accepted the loss of the revision with this number.
func (r *Release) IsLost(number int64) bool {
	covers := func(s RevisionRange) bool { return s.First <= number && number <= s.Last }
	return slices.ContainsFunc(r.LostRanges(), covers) && r.WasPrunedOrLost(number) && r.Revision(number) == nil
}

// HasLossAfter reports whether an accepted loss covers any number later than v, so that a change made after v may be
// gone.
func (r *Release) HasLossAfter(v *Revision) bool {
	return slices.ContainsFunc(r.LostRanges(), func(s RevisionRange) bool { return s.Last > v.Number })
}
