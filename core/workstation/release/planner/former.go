package planner

import (
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/release/history"
)

// This file handles devices that have a history.Release.FormerVersion.

// wouldDowngrade reports whether catching up would install an earlier version than the device runs. The device has forgotten
// its version, so it would not refuse. A user can insist by naming it in --again.
func (p *Planner) wouldDowngrade(m MachineState) bool {
	isNamed := p.Reinstall != nil && p.Reinstall.ListsByName(m.Machine)
	return m.NeedsLastGood && !isNamed && p.release.FormerVersion(m.Machine).Number > m.Target.Mark().Number
}

func errDowngrade(r *history.Release, m MachineState) *fault.Error {
	return fault.New(fault.Refused, wire.OrderReleaseOlder,
		"%s still has %s and its per-machine file from before it was admitted again, and %s would downgrade it",
		m.DisplayName(), phrase.Sanitize(r.FormerVersion(m.Machine).String()), m.Target.Version).
		WithSteps(
			remedy.Fix("publish a new version of "+r.Name),
			remedy.Fix("or downgrade the machine", "release", "sync", r.Name, "--again", m.DisplayName()),
		)
}

// mustReinstall reports whether a device needs an order for its former version, so that its new per-machine file does not
// wait for a delayed update. "kept" is the result of interimVersion.
func (p *Planner) mustReinstall(m MachineState, kept *history.Revision) bool {
	last := m.OrderFor(kept)
	if releasestate.NeedsManualRetry(last) {
		return p.RetryFailed || p.Reinstall != nil
	}
	return !releasestate.IsOrderOpen(last)
}
