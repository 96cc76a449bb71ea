package release

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/view"
)

// A full member ends a gap with an index that leaves the lost links out. The index has the present time as its number, so
// it also covers the links that only a colleague or a sleeping machine has seen. The release then goes on from what the
// depot has. A machine keeps a lost version or entry until it gets a later one.

// span has the numbers from First to Last, inclusive.
type span struct {
	First int64 `json:"first"`
	Last  int64 `json:"last"`
}

// AcceptLoss says which links the depot has lost since a backup, and signs that the releases go on without them. It
// leaves no order. An earlier gap stays, because the restore does not explain it.
func (b *Book) AcceptLoss(ctx context.Context, backupAt time.Time) error {
	for _, r := range b.releases {
		if r.CheckExists() != nil {
			continue
		}
		if err := b.acceptLoss(ctx, r, backupAt.UnixMilli(), false); err != nil {
			return err
		}
	}
	return nil
}

// acceptLoss ends the gaps from a number on.
func (b *Book) acceptLoss(ctx context.Context, r *Release, from int64, dryRun bool) error {
	if err := cmp.Or(b.shelf.requireFull(r, "--accept-gap"), b.shelf.checkMaySeal(ctx)); err != nil { // an old list also explains a gap
		return err
	}
	for _, line := range r.describeLoss(from) {
		b.client.Progress.Notef("%s", line)
	}
	index := r.indexWithoutGaps(b.shelf.header(kindIndex, r.Name, r.nextNumber(time.Now())), from)
	if !dryRun {
		if err := writeDocument(ctx, b.shelf, r, index, "that "+r.Name+" goes on from what the depot has"); err != nil {
			return err
		}
	}
	r.indexes = append(r.indexes, index)
	r.gaps = slices.DeleteFunc(r.gaps, func(g gap) bool { return r.wasRemoved(g.number) })
	return nil
}

// indexWithoutGaps returns the index that accepts the loss of the links from a number on.
func (r *Release) indexWithoutGaps(h header, from int64) indexDoc {
	index := indexDoc{header: h, Lost: []span{{r.head() + 1, h.Number}}}
	for _, v := range r.versions {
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
	return append(lines, "  Other and new machines get the good versions that the depot has: fleet release ls "+r.Name,
		"  A lost fleet release back, promote or rm, or a lost change of --each, is forgotten. Repeat it if you still want it.")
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

// isLost reports whether a member has accepted the loss of the link with this number.
func (r *Release) isLost(number int64) bool {
	covers := func(s span) bool { return s.First <= number && number <= s.Last }
	return slices.ContainsFunc(r.lostSpans(), covers) && r.wasRemoved(number) && r.version(number) == nil
}

// keepsLost reports whether a machine has a lost version, and no later version has taken its place. target can be nil.
func (r *Release) keepsLost(m *machine, target *Version) bool {
	has := m.has(r.Name).Number
	return r.isLost(has) && has > r.floor() && (target == nil || has > target.Mark().Number)
}

// hasLostEntry reports whether the depot has only an earlier entry for a machine than the machine itself. The machine
// would refuse the next version.
func (r *Release) hasLostEntry(m machineState) bool {
	if m.target == nil || m.target.Entries == 0 || !r.isLost(m.has.Entry) {
		return false
	}
	return find(r.setsFor(m.target, m.machine), func(v *Version) bool {
		return v.Entries > m.has.Entry && (!v.NewEntries || v.selects(m.machine))
	}) == nil
}

// mayLackPromotion reports whether a lost promotion can explain why a machine has a later version than it should have.
func (r *Release) mayLackPromotion(m machineState) bool {
	v := r.version(m.has.Number)
	if v == nil || m.target == nil || v.Number <= m.target.Mark().Number {
		return false
	}
	isLater := func(s span) bool { return s.First > v.Number }
	return slices.ContainsFunc(r.lostSpans(), isLater) && v == r.lastNamed(v.Version) && v.TakesBack == 0 && r.checkPromotable(v) == nil
}

// lostVersionOf returns what stands for a machine's lost version on the way back.
func (r *Release) lostVersionOf(m *machine) *Version {
	has := m.has(r.Name)
	return &Version{versionDoc: versionDoc{header: header{Release: r.Name, Number: has.Number}, Version: view.Clean(has.Version)}}
}

// hintBackFromLost returns nil if a machine with a lost version has no way back.
func (r *Release) hintBackFromLost(m machineState) *BackHint {
	names := []string{m.label()}
	way, err := r.planBack(&Selection{Names: names})
	if err != nil {
		return nil
	}
	return &BackHint{From: view.Clean(m.has.Version), To: way.To.Version, Machines: names, Args: []string{r.Name, m.label()}}
}

// checkLatestNotLost returns an error if fleet release back without a selection could mean a lost version. Repeating a
// lost way back is no such case.
func (r *Release) checkLatestNotLost(way WayBack) error {
	for _, m := range r.machines {
		has := m.has(r.Name)
		if r.rings && r.isLost(has.Number) && has.Number > way.from.Number && has.Version != way.To.Version {
			same := keep(r.machines, func(other *machine) bool { return other.has(r.Name).Number == has.Number })
			return fault.Usagef("the depot has lost %s, which is later than %s, so name the machines that go back", view.Clean(has.String()), way.from.Version).
				WithHint("to take back the lost version: %s", printable.Shell(append([]string{"fleet", "release", "back", r.Name}, labelsOf(same)...)...))
		}
	}
	return nil
}
