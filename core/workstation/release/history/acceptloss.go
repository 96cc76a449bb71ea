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

// IndexAcceptingGaps returns the index that a member signs to accept that the depot has lost revisions, for example after
// a restore. Once it is stored, the missing revisions numbered "from" or higher no longer count as gaps, and so no
// longer block the release. Gaps with a lower number stay open.
func (r *Release) IndexAcceptingGaps(h Header, from int64) IndexDoc {
	index := IndexDoc{Header: h, CoversFrom: from, AcceptedLostRanges: []RevisionRange{{max(from, r.LastNumber()+1), h.Number}}}
	for _, v := range r.Revisions {
		index.KeptRevisions = append(index.KeptRevisions, v.Number)
	}

	for _, g := range r.Gaps {
		if g.RevisionNumber < from {
			index.KeptRevisions = append(index.KeptRevisions, g.RevisionNumber)
		} else if g.RevisionNumber < r.LastNumber() {
			index.AcceptedLostRanges = append(index.AcceptedLostRanges, RevisionRange{g.RevisionNumber, g.RevisionNumber})
		}
	}

	return index
}

// DescribeLoss returns the lines that tell the user which revisions numbered "from" or higher the depot has lost, and
// what machines will get once the user accepts the loss.
func (r *Release) DescribeLoss(from int64) (lines []string) {
	for _, g := range slices.Backward(r.Gaps) {
		if g.RevisionNumber < from {
			continue
		}
		line := "The depot has lost " + r.describeGap(g)
		if having := Filter(r.TeamMachines, func(m *Machine) bool { return m.InstalledVersion(r.Name).Number == g.RevisionNumber }); len(having) > 0 {
			line += "; it stays on " + phrase.JoinNamesTruncated(NamesOf(having)) + " until the next version"
		}
		if having := Filter(r.TeamMachines, func(m *Machine) bool { return m.InstalledVersion(r.Name).EachEntryNumber == g.RevisionNumber }); len(having) > 0 {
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

// AcceptedLossRanges returns the ranges of revision numbers whose loss a member has accepted, as recorded in the indexes.
func (r *Release) AcceptedLossRanges() (all []RevisionRange) {
	for _, index := range r.Indexes {
		for _, s := range index.AcceptedLostRanges {
			if !slices.Contains(all, s) {
				all = append(all, s)
			}
		}
	}
	return all
}

// IsLossAccepted reports whether a member has accepted the loss of the revision with this number.
func (r *Release) IsLossAccepted(number int64) bool {
	covers := func(s RevisionRange) bool { return s.First <= number && number <= s.Last }
	return slices.ContainsFunc(r.AcceptedLossRanges(), covers) && r.IndexExplainsAbsence(number) && r.Revision(number) == nil
}

// HasAcceptedLossAfter reports whether an accepted loss covers any number later than v, so that a change made after v may be
// gone.
func (r *Release) HasAcceptedLossAfter(v *Revision) bool {
	return slices.ContainsFunc(r.AcceptedLossRanges(), func(s RevisionRange) bool { return s.Last > v.Number })
}
