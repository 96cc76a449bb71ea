package history

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
)

// Gap is a revision that is missing from the depot, although something shows that it existed. MentionedBy names that
// witness, such as a machine, the plane or a later revision.
type Gap struct {
	RevisionNumber      int64
	MentionedBy         string
	versionName         string // its name as a machine or the plane reports it, or ""
	batchWithOpenOrders string // a batch with open orders for that number, or ""
}

// IsFutureNumber reports whether a revision number, which is a timestamp, is so far in the future that machines would refuse
// it.
func IsFutureNumber(number int64, now time.Time) bool {
	return number > now.Add(wire.MaxOrderClockAhead).UnixMilli()
}

// VersionMention is evidence from outside the depot that a version exists. Source says who mentions it.
type VersionMention struct {
	Source string
	Mark   wire.ReleaseMark
}

// VersionMentions lists the versions that this workstation remembers, that machines report, and that the plane knows, in that
// order. It drops those with an invalid name or a number too far in the future.
func VersionMentions(remembered map[string]int64, machines []*Machine, report wire.ReleaseReport, now time.Time) (all []VersionMention) {
	for name, number := range remembered {
		all = append(all, VersionMention{"this workstation", wire.ReleaseMark{Name: name, Number: number}})
	}

	for _, m := range machines {
		for _, has := range m.Report.HasReleases {
			all = append(all, VersionMention{m.DisplayName(), has.ReleaseMark})
			if has.EachEntryNumber > has.Number {
				all = append(all, VersionMention{m.DisplayName(), wire.ReleaseMark{Name: has.Name, Number: has.EachEntryNumber}})
			}
		}
	}

	for _, mark := range slices.Concat(report.Latest, report.GoodPromotions) {
		all = append(all, VersionMention{"the plane", mark})
	}

	return slices.DeleteFunc(all, func(mention VersionMention) bool {
		return wire.CheckReleaseName(mention.Mark.Name) != nil || IsFutureNumber(mention.Mark.Number, now)
	})
}

// FindGaps returns the revisions that are missing from the depot although a mention, another revision or an index
// refers to them. The latest comes first.
func (r *Release) FindGaps(mentions []VersionMention, report wire.ReleaseReport) (gaps []Gap) {
	known := map[int64]bool{}
	chainedFrom := r.LastNumber() // without rings, fleet removes earlier versions and leaves no index
	for _, v := range r.Revisions {
		known[v.Number] = true
		if v.UsesRings {
			chainedFrom = v.Number
		}
	}

	note := func(number int64, by string) {
		if number > 0 && !known[number] && !r.IndexExplainsAbsence(number) {
			gaps = append(gaps, Gap{RevisionNumber: number, MentionedBy: by})
		}
		known[number] = true
	}

	for _, mention := range mentions {
		if mention.Mark.Name != r.Name {
			continue
		}
		if mention.Mark.Number > chainedFrom || r.hasUnknownSigner(mention.Mark.Number) {
			note(mention.Mark.Number, mention.Source)
		}
	}

	for _, v := range r.Revisions {
		for _, number := range []int64{v.PreviousNumber, v.LastGoodNumber, v.PromotesNumber} {
			if number < v.Number {
				note(number, v.Mark().String())
			}
		}
		for _, number := range v.AcceptedLostNumbers {
			note(number, v.Mark().String())
		}
	}

	for _, index := range r.Indexes {
		for _, number := range index.KeptRevisions {
			note(number, "the release's index")
		}
	}

	for i, g := range gaps {
		for _, mention := range mentions {
			if mention.Mark.Name == r.Name && mention.Mark.Number == g.RevisionNumber {
				gaps[i].versionName = cmp.Or(gaps[i].versionName, mention.Mark.Version)
			}
		}
	}

	slices.SortFunc(gaps, func(x, y Gap) int { return cmp.Compare(y.RevisionNumber, x.RevisionNumber) })
	if len(gaps) > 0 {
		gaps[0].batchWithOpenOrders = batchWithOpenOrders(report, wire.ReleaseMark{Name: r.Name, Number: gaps[0].RevisionNumber})
	}

	return gaps
}

// batchWithOpenOrders returns a batch with open orders for a version, or "".
func batchWithOpenOrders(report wire.ReleaseReport, mark wire.ReleaseMark) string {
	for _, m := range report.Machines {
		if o := releasestate.OrderForVersion(m.Orders, mark); releasestate.IsOrderOpen(o) {
			return o.Submitter + ":" + o.Batch
		}
	}
	return ""
}

// IndexExplainsAbsence reports whether an index says that the revision was pruned or its loss accepted, so that its absence is
// not a gap.
func (r *Release) IndexExplainsAbsence(number int64) bool {
	return slices.ContainsFunc(r.Indexes, func(index IndexDoc) bool {
		return index.CoversFrom <= number && number <= index.Number && !slices.Contains(index.KeptRevisions, number)
	})
}

// hasUnknownSigner reports whether the depot has a revision with this number whose signer this workstation does not accept.
func (r *Release) hasUnknownSigner(number int64) bool {
	return slices.ContainsFunc(r.UnauthorizedObjects, func(o Object) bool { return o.Kind == KindVersion && o.RevisionNumber == number })
}

// BlockingGaps returns the gaps that still block the release. It omits those below the OldestAssignableNumber, which no
// machine could need, and those that a member accepted when publishing.
func (r *Release) BlockingGaps() []Gap {
	floor := r.OldestAssignableNumber()
	return slices.DeleteFunc(slices.Clone(r.Gaps), func(g Gap) bool {
		return g.RevisionNumber < floor || Find(r.Revisions, func(v *Revision) bool { return v.acceptsLoss(g.RevisionNumber) }) != nil
	})
}

// acceptsLoss reports whether r was published with --accept-gap, and thereby accepted the loss of the revision with
// this number. That is so if r.AcceptedLostNumbers lists the number. A restore also loses revisions that r's publisher
// never saw, and so could not list. If r has rings and lists any number between its predecessor and itself, it therefore
// accepts every number in that range.
func (r *Revision) acceptsLoss(number int64) bool {
	isAtEnd := func(lost int64) bool { return r.PreviousNumber < lost && lost < r.Number }
	isInAcceptedRange := r.UsesRings && isAtEnd(number) && slices.ContainsFunc(r.AcceptedLostNumbers, isAtEnd)
	return slices.Contains(r.AcceptedLostNumbers, number) || isInAcceptedRange
}

// HasNoBlockingGap reports whether the release has no open gap.
func (r *Release) HasNoBlockingGap() bool { return len(r.BlockingGaps()) == 0 }

// CodeMissing is the code of the error for a release with a gap.
const CodeMissing = "release_missing"

// CheckNoBlockingGap returns an error if the depot has lost or hides a revision.
func (r *Release) CheckNoBlockingGap() error {
	if open := r.BlockingGaps(); len(open) > 0 {
		return r.GapError(open[0])
	}
	return nil
}

// CheckNoLaterGap returns an error if a revision later than v is missing, because it may have superseded v. If v is nil,
// any gap at or above the OldestAssignableNumber is an error.
func (r *Release) CheckNoLaterGap(v *Revision) error {
	if len(r.Gaps) == 0 || r.Gaps[0].RevisionNumber < r.OldestAssignableNumber() {
		return nil
	}
	if v != nil && v.Number > r.Gaps[0].RevisionNumber {
		return nil
	}
	return r.GapError(r.Gaps[0])
}

// describeGap names a lost revision in a sentence.
func (r *Release) describeGap(g Gap) string {
	signed := printable.LocalTime(time.UnixMilli(g.RevisionNumber))
	if g.versionName == "" {
		return fmt.Sprintf("a change to %s from %s", r.Name, signed)
	}
	return fmt.Sprintf("%s=%s from %s", r.Name, printable.Line(g.versionName), signed)
}

// GapError returns the error for a gap, with the commands that resolve it.
func (r *Release) GapError(g Gap) *fault.Error {
	signed := time.UnixMilli(g.RevisionNumber).Format(time.DateTime)
	steps := []remedy.Step{r.AcceptGapStep()}
	if g.batchWithOpenOrders != "" {
		steps = append(steps, remedy.Remove("if nobody published that version", "order", "cancel", g.batchWithOpenOrders).
			Destroying("that version's waiting orders"))
	}

	if r.hasUnknownSigner(g.RevisionNumber) {
		return fault.New(fault.Refused, CodeMissing,
			"cannot verify release %s: a version was signed at %s with a key that this workstation does not recognize", r.Name, signed).
			WithSteps(remedy.Fix(phrase.GitPullHint)).AddSteps(steps...)
	}

	return fault.New(fault.Refused, CodeMissing, "the depot is missing %s, which is known to %s", r.describeGap(g), g.MentionedBy).
		WithSteps(changedDepotStep).AddSteps(steps...)
}

// changedDepotStep precedes the steps that give up a missing version.
var changedDepotStep = remedy.Inspect("if the team changed its depot, copy the releases from the previous one; see", "help", "depot", "copy-from")

// AcceptGapStep returns the hint to run fleet release sync --accept-gap, which closes all gaps.
func (r *Release) AcceptGapStep() remedy.Step {
	return remedy.Remove("to continue from the versions in the depot", "release", "sync", r.Name, "--accept-gap").
		Destroying("the team's record of the lost changes, so other machines may get an earlier version")
}

// WithAskMemberHint changes the hint in a gap's error for a limited key. Such a key cannot accept the gap, so the hint names
// the members who can.
func (r *Release) WithAskMemberHint(missing error) error {
	var members []string
	for _, key := range r.Rights.CurrentKeys {
		if r.TrustOf(key.Fingerprint) == TrustFull && !slices.Contains(members, key.Comment) {
			members = append(members, key.Comment)
		}
	}
	return fault.Of(missing).WithSteps(changedDepotStep, r.AcceptGapStep().PerformedBy("a member with full access ("+phrase.JoinNamesTruncated(members)+")"))
}

// NextHighWaterMark returns the revision number that this workstation should store as the latest that it has seen.
// "before" is the number that it stored last time, and the result is never lower.
//
// If the depot has lost revision "before", a member keeps that number until the loss is accepted, because it may be the
// only evidence of the gap. A job cannot accept a loss, so it moves on as soon as the depot has a later revision.
func (r *Release) NextHighWaterMark(before int64) int64 {
	isLost := slices.ContainsFunc(r.BlockingGaps(), func(g Gap) bool { return g.RevisionNumber == before })
	isJob := slices.ContainsFunc(r.Revisions, func(v *Revision) bool { return errors.Is(v.UnreadableErr, ErrNoTeamKey) })
	if isLost && !isJob {
		return before
	}
	return max(before, r.LastNumber())
}
