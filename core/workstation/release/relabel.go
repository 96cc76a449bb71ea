package release

import (
	"slices"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

// planReplacing cancels the waiting orders that a freeze forbids, or that have an old entry or window.
func (s *syncRun) planReplacing() {
	r := s.release
	s.opts.Hotfixes = map[*history.Machine][]*history.Revision{}
	for _, m := range history.Filter(r.Machines, s.opts.Concerns) {
		_, hasMoved := s.moved[m.ID]
		var cancels []wire.OrderRecord
		for _, o := range m.WaitingFor(r.Name) {
			v := r.RevisionOf(o)
			has := m.Installed(r.Name)
			updates := has.Version != "" && !o.Release.Removes() && o.Release.Number != has.Number
			frozen := updates && m.IsFrozen(r.Name)
			isHotfix := v != nil && v.TypedSelection().NamesMachine(m) && !s.opts.Relabels(standing.FreezeLabel)
			hasOldWindow := updates && s.opts.Relabels(standing.WindowLabel) && s.opts.LacksLabelWindow(o, v, m)
			switch {
			case frozen && !isHotfix:
				cancels = append(cancels, o)
			case s.opts.Again != nil, hasMoved, hasOldWindow:
				cancels = append(cancels, o)
				if frozen {
					s.opts.Hotfixes[m] = append(s.opts.Hotfixes[m], v)
				}
			}
		}
		s.planCancelling(m, cancels)
	}
}

// noteUnknownFreeze warns of a mistyped name, which would leave machines unprotected.
func (b *Book) noteUnknownFreeze(labels map[string]string) {
	for _, name := range standing.FrozenReleases(labels) {
		if name != standing.FreezeAll && !slices.ContainsFunc(b.releases, func(r *history.Release) bool { return r.Name == name }) {
			b.client.Progress.Notef("fleet: warning: the team has no release %s; %s takes the name of a release, or all", name, standing.FreezeLabel)
		}
	}
}
