package planner

import (
	"slices"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

// A signed order cannot change. This file decides which waiting orders a sync cancels, and leaves again if they are still needed.

// Relabels reports whether the command sets or removes a label.
func (s Request) Relabels(key string) bool {
	if s.Relabel == nil {
		return false
	}
	_, sets := s.Relabel.Set[key]
	return sets || slices.Contains(s.Relabel.Remove, key)
}

// endsFreeze reports whether the command has just ended a machine's freeze of a release.
func (s Request) endsFreeze(m *history.Machine, release string) bool {
	return standing.Freezes(s.EarlierLabels[m.ID], release) && !standing.Freezes(m.Labels, release)
}

// LacksLabelWindow reports whether an order should have the window of its machine's label, and has another. v can be nil.
func (s Request) LacksLabelWindow(o wire.OrderRecord, v *history.Revision, m *history.Machine) bool {
	hasOwnWindow := v != nil && !v.Content.Work.Window.IsZero()
	window, _ := standing.Window(m.Labels) // the command has checked it
	if window.IsZero() {                   // the --window of a rollback or a retry is only in the order, and must outlast the label
		earlier, _ := standing.Window(s.EarlierLabels[m.ID])
		hasOwnWindow = hasOwnWindow || o.Window != earlier
	}
	return !hasOwnWindow && o.Window != window
}
