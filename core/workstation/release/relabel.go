package release

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
)

// A signed order cannot change. This file decides which waiting orders a sync cancels, and leaves again if they are still needed.

// relabels reports whether the command sets or removes a label.
func (s Sync) relabels(key string) bool {
	if s.Relabel == nil {
		return false
	}
	_, sets := s.Relabel.Set[key]
	return sets || slices.Contains(s.Relabel.Remove, key)
}

// endsFreeze reports whether the command has just ended a machine's freeze of a release.
func (s Sync) endsFreeze(m *machine, release string) bool {
	return standing.Freezes(s.EarlierLabels[m.ID], release) && !standing.Freezes(m.Labels, release)
}

// planReplacing cancels the waiting orders that a freeze forbids, or that have an old entry or window.
func (s *syncRun) planReplacing() {
	r := s.release
	s.opts.hotfixes = map[*machine][]*Revision{}
	for _, m := range keep(r.machines, s.opts.concerns) {
		_, hasMoved := s.moved[m.ID]
		var cancels []wire.OrderRecord
		for _, o := range m.waitingFor(r.Name) {
			v := r.revisionOf(o)
			has := m.has(r.Name)
			updates := has.Version != "" && !o.Release.Removes() && o.Release.Number != has.Number
			frozen := updates && m.isFrozen(r.Name)
			isHotfix := v != nil && v.typedSelection().names(m) && !s.opts.relabels(standing.FreezeLabel)
			hasOldWindow := updates && s.opts.relabels(standing.WindowLabel) && s.opts.lacksLabelWindow(o, v, m)
			switch {
			case frozen && !isHotfix:
				cancels = append(cancels, o)
			case s.opts.Again != nil, hasMoved, hasOldWindow:
				cancels = append(cancels, o)
				if frozen {
					s.opts.hotfixes[m] = append(s.opts.hotfixes[m], v)
				}
			}
		}
		s.planCancelling(m, cancels)
	}
}

// revisionOf returns the readable version or promotion that an order installs, or nil.
func (r *Release) revisionOf(o wire.OrderRecord) *Revision {
	return find(r.revisions, func(v *Revision) bool {
		return v.body != nil && v.Mark() == *o.Release && strings.HasPrefix(o.Batch, v.batchID())
	})
}

// lacksLabelWindow reports whether an order should have the window of its machine's label, and has another. v can be nil.
func (s Sync) lacksLabelWindow(o wire.OrderRecord, v *Revision, m *machine) bool {
	hasOwnWindow := v != nil && !v.body.Work.Window.IsZero()
	window, _ := standing.Window(m.Labels) // the command has checked it
	if window.IsZero() {                   // the --window of a rollback or a retry is only in the order, and must outlast the label
		earlier, _ := standing.Window(s.EarlierLabels[m.ID])
		hasOwnWindow = hasOwnWindow || o.Window != earlier
	}
	return !hasOwnWindow && o.Window != window
}

// noteUnknownFreeze warns of a mistyped name, which would leave machines unprotected.
func (b *Book) noteUnknownFreeze(labels map[string]string) {
	for _, name := range standing.FrozenReleases(labels) {
		if name != standing.FreezeAll && !slices.ContainsFunc(b.releases, func(r *Release) bool { return r.Name == name }) {
			b.client.Progress.Notef("fleet: warning: the team has no release %s; %s takes the name of a release, or all", name, standing.FreezeLabel)
		}
	}
}
