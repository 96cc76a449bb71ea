package planner

import (
	"bytes"
	"fmt"
	"slices"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/release/history"
)

// ReturnWarning warns if a plan publishes a version again for machines that have moved on since it last selected them, as
// when someone reruns an old pipeline. Otherwise it returns "". The draft needs its ScopeDigest.
func (draft Publication) ReturnWarning(r *history.Release, p *Preview, machines []*history.Machine) string {
	if r.Revision(p.Version.Number) != nil { // a repetition, which replaces no later version
		return ""
	}

	installs := map[string]bool{}
	for _, o := range p.Outcomes {
		installs[o.MachineID] = o.Action == ActionInstall
	}

	publications := slices.DeleteFunc(r.VersionsAndPromotions(), func(v *history.Revision) bool { return !draft.isComparablePublication(v) })
	returning := history.Filter(machines, func(m *history.Machine) bool {
		last := history.Find(publications, func(v *history.Revision) bool { return v.Selects(m) })
		return installs[m.ID] && last != nil && hasMovedOn(m, last.Mark())
	})
	if len(returning) == 0 {
		return ""
	}

	return fmt.Sprintf("%s=%s was published before, and another version has followed it on %s",
		r.Name, draft.Version, phrase.JoinNamesTruncated(nameset.FoldIntoRanges(history.NamesOf(returning))))
}

// isComparablePublication reports whether v has the draft's version, and it is known which machines v selects. A job cannot
// read selections, so it takes any other than its own for a ring that it is widening.
func (draft Publication) isComparablePublication(v *history.Revision) bool {
	knowsSelection := v.OpenedBody != nil || !v.UsesRings || bytes.Equal(v.ScopeDigest, draft.ScopeDigest)
	return v.Version == draft.Version && knowsSelection
}

// hasMovedOn reports whether a machine has another version that was published after this one, or has an open order for one.
func hasMovedOn(m *history.Machine, from wire.ReleaseMark) bool {
	follows := func(other wire.ReleaseMark) bool { return other.Number > from.Number && other.Version != from.Version }
	isPending := slices.ContainsFunc(m.Report.Orders, func(o wire.OrderRecord) bool {
		installs := history.IsOrderOf(o, from.Name) && !o.Release.IsRemoval()
		return installs && releasestate.IsOrderOpen(&o) && follows(*o.Release)
	})
	return isPending || follows(m.InstalledVersion(from.Name).ReleaseMark)
}
