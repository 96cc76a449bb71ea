package planner

import (
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/release/history"
)

// This file handles devices that have a history.Release.ApplicableFormerVersion.

// wouldDowngrade reports whether catching up would install an earlier version than the device runs. The device has forgotten
// its version, so it would not refuse. A user can insist by naming it in --again.
func (p *Planner) wouldDowngrade(m MachineState) bool {
	isNamed := p.ReinstallSelection != nil && p.ReinstallSelection.ListsByName(m.Machine)
	return m.NeedsLastGood && !isNamed && p.release.ApplicableFormerVersion(m.Machine).Number > m.Target.Mark().Number
}

func errDowngrade(r *history.Release, m MachineState) *fault.Error {
	return fault.New(fault.Refused, wire.OrderReleaseOlder,
		"%s still has %s and its per-machine file from before it was admitted again, and %s would downgrade it",
		m.DisplayName(), phrase.Sanitize(r.ApplicableFormerVersion(m.Machine).String()), m.Target.Version).
		WithSteps(
			remedy.Fix("publish a new version of "+r.Name),
			remedy.Fix("or downgrade the machine", "release", "sync", r.Name, "--again", m.DisplayName()),
		)
}

// needsFormerVersionOrder reports whether a device needs an order for its former version, so that its new per-machine file does not
// wait for a delayed update. "kept" is the result of versionKeptWhileDelayed.
func (p *Planner) needsFormerVersionOrder(m MachineState, kept *history.Revision) bool {
	last := m.LatestOrderFor(kept)
	if releasestate.NeedsManualRetry(last) {
		return p.RetryFailed || p.ReinstallSelection != nil
	}
	return !releasestate.IsOrderOpen(last)
}
