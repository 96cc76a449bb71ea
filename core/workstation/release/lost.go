package release

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/view"
)

// gap is a revision of a release that somebody knows, and that the depot lacks.
type gap struct {
	number  int64
	knownBy string
	version string // its name as a machine or the plane reports it, or ""
	batch   string // a batch with open orders for that number, or ""
}

// isAhead reports whether no machine would accept the number.
func isAhead(number int64, now time.Time) bool {
	return number > now.Add(wire.MaxOrderAhead).UnixMilli()
}

// sighting says that somebody knows a version.
type sighting struct {
	by   string
	mark wire.ReleaseMark
}

// sightings returns the valid versions that this computer, the machines and the plane know, in this sequence.
func sightings(remembered map[string]int64, machines []*machine, report wire.ReleaseReport, now time.Time) (all []sighting) {
	for name, number := range remembered {
		all = append(all, sighting{"this computer", wire.ReleaseMark{Name: name, Number: number}})
	}
	for _, m := range machines {
		for _, has := range m.report.Has {
			all = append(all, sighting{m.label(), has.ReleaseMark})
			if has.Entry > has.Number {
				all = append(all, sighting{m.label(), wire.ReleaseMark{Name: has.Name, Number: has.Entry}})
			}
		}
	}
	for _, mark := range slices.Concat(report.Latest, report.Promotions) {
		all = append(all, sighting{"the plane", mark})
	}
	return slices.DeleteFunc(all, func(s sighting) bool { return wire.CheckReleaseName(s.mark.Name) != nil || isAhead(s.mark.Number, now) })
}

// findGaps returns the revisions that somebody knows and the depot lacks, the latest first.
func (r *Release) findGaps(seen []sighting, report wire.ReleaseReport) (gaps []gap) {
	known := map[int64]bool{}
	chainedFrom := r.head() // without rings, fleet removes earlier versions and leaves no index
	for _, v := range r.revisions {
		known[v.Number] = true
		if v.Rings {
			chainedFrom = v.Number
		}
	}
	note := func(number int64, by string) {
		if number > 0 && !known[number] && !r.wasRemoved(number) {
			gaps = append(gaps, gap{number: number, knownBy: by})
		}
		known[number] = true
	}
	for _, s := range seen {
		if s.mark.Name == r.Name && (s.mark.Number > chainedFrom || r.hasUnknownKey(s.mark.Number)) {
			note(s.mark.Number, s.by)
		}
	}
	for _, v := range r.revisions {
		for _, number := range []int64{v.Previous, v.LastGood, v.Promotes} {
			if number < v.Number {
				note(number, v.Mark().String())
			}
		}
		for _, number := range v.Lost {
			note(number, v.Mark().String())
		}
	}
	for _, index := range r.indexes {
		for _, number := range index.Kept {
			note(number, "the release's index")
		}
	}
	for i, g := range gaps {
		for _, s := range seen {
			if s.mark.Name == r.Name && s.mark.Number == g.number {
				gaps[i].version = cmp.Or(gaps[i].version, s.mark.Version)
			}
		}
	}
	slices.SortFunc(gaps, func(x, y gap) int { return cmp.Compare(y.number, x.number) })
	if len(gaps) > 0 {
		gaps[0].batch = openBatch(report, wire.ReleaseMark{Name: r.Name, Number: gaps[0].number})
	}
	return gaps
}

// openBatch returns a batch with open orders for a version, or "".
func openBatch(report wire.ReleaseReport, mark wire.ReleaseMark) string {
	for _, m := range report.Machines {
		if o := standing.OrderFor(m.Orders, mark); standing.IsOpen(o) {
			return o.Submitter + ":" + o.Batch
		}
	}
	return ""
}

func (r *Release) wasRemoved(number int64) bool {
	return slices.ContainsFunc(r.indexes, func(index indexDoc) bool {
		return index.From <= number && number <= index.Number && !slices.Contains(index.Kept, number)
	})
}

// hasUnknownKey reports whether the depot has a revision with this number whose signer this computer does not accept.
func (r *Release) hasUnknownKey(number int64) bool {
	return slices.ContainsFunc(r.ignored, func(o object) bool { return o.kind == kindVersion && o.number == number })
}

// openGaps returns the gaps that can hide what a machine should have, and that no member has confirmed.
func (r *Release) openGaps() []gap {
	floor := r.floor()
	return slices.DeleteFunc(slices.Clone(r.gaps), func(g gap) bool {
		return g.number < floor || find(r.revisions, func(v *Revision) bool { return v.confirmsLoss(g.number) }) != nil
	})
}

// confirmsLoss reports whether a member has accepted that a revision is lost. A restore loses all revisions after the backup, and
// the member cannot know those that only a colleague or a sleeping machine has seen.
func (v *Revision) confirmsLoss(number int64) bool {
	isAtEnd := func(lost int64) bool { return v.Previous < lost && lost < v.Number }
	return slices.Contains(v.Lost, number) || v.Rings && isAtEnd(number) && slices.ContainsFunc(v.Lost, isAtEnd)
}

func (r *Release) isComplete() bool { return len(r.openGaps()) == 0 }

// CodeMissing is the code of the error for a release with a gap.
const CodeMissing = "release_missing"

// checkComplete returns an error if the depot has lost or hides a revision.
func (r *Release) checkComplete() error {
	if open := r.openGaps(); len(open) > 0 {
		return r.gapError(open[0])
	}
	return nil
}

// checkAfterGaps returns an error if a lost version may have taken the place of this version, which can be nil.
func (r *Release) checkAfterGaps(v *Revision) error {
	if len(r.gaps) == 0 || r.gaps[0].number < r.floor() || v != nil && v.Number > r.gaps[0].number {
		return nil
	}
	missing := r.gapError(r.gaps[0])
	if r.rings {
		return missing
	}
	return missing.WithSteps(remedy.Fix("the lost version may have replaced the good version, so publish a new version"))
}

// nameOf names a lost revision in a sentence.
func (r *Release) nameOf(g gap) string {
	signed := printable.Time(time.UnixMilli(g.number))
	if g.version == "" {
		return fmt.Sprintf("a change of %s from %s", r.Name, signed)
	}
	return fmt.Sprintf("%s=%s from %s", r.Name, printable.Line(g.version), signed)
}

// republishHint ends a gap in a team that is not upgraded.
const republishHint = "to publish a lost version again, a member without limits repeats its fleet run with --accept-gap, and with --each if those files have changed or their author has left"

func (r *Release) gapError(g gap) *fault.Error {
	signed := time.UnixMilli(g.number).Format(time.DateTime)
	steps := []remedy.Step{remedy.Fix(republishHint)}
	if r.rings {
		steps[0] = r.acceptGapStep()
	}
	if g.batch != "" {
		steps = append(steps, remedy.Remove("if nobody has published that version", "order", "cancel", g.batch).
			Destroying("the waiting orders of that version"))
	}
	if r.hasUnknownKey(g.number) {
		return fault.New(fault.Refused, CodeMissing, "%s has a version that was signed at %s, and this computer does not know its key", r.Name, signed).
			WithSteps(operator.PullStep).AddSteps(steps...)
	}
	return fault.New(fault.Refused, CodeMissing, "the depot lacks %s, which %s knows", r.nameOf(g), g.knownBy).
		WithSteps(steps...)
}

func (r *Release) acceptGapStep() remedy.Step {
	return remedy.Remove("to go on from the versions that the depot has", "release", "sync", r.Name, "--accept-gap").
		Destroying("the team's memory of the lost changes, so other machines may get an earlier version")
}

// askMember replaces the steps of a gap's error for a limited key, which cannot accept the gap itself.
func (r *Release) askMember(missing error) error {
	var members []string
	for _, key := range r.rights.keys {
		if r.trustOf(key.Fingerprint) == full && !slices.Contains(members, key.Comment) {
			members = append(members, key.Comment)
		}
	}
	return fault.Of(missing).WithSteps(r.acceptGapStep().By("a full member (" + view.Names(members) + ")"))
}
