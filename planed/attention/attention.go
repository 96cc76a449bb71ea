// Package attention decides what needs a person's attention. The overview of `fleet`, the web pages and the
// notifications all ask it, so that they agree.
//
// The invariant: something needs attention if it has gone wrong and nobody has chosen or allowed it. A machine within the
// silence that its label allows, an agent that a person has stopped and an order that a person has stopped need none.
// A failed order needs attention until it is resolved (see store.OrderFilter.Unresolved), or its record is deleted.
//
// The package must not know HTTP, or how a message reaches a person.
package attention

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// kinds lists the concerns that the index of machines can find, the most urgent first.
var kinds = []string{wire.ConcernSilent, wire.ConcernDown, wire.ConcernBlocked, wire.ConcernClone, wire.ConcernVersion, wire.ConcernHealth,
	wire.ConcernDepot, wire.ConcernNever}

// Candidates selects the machines that can have this kind of concern, unless Grace or Down excuses them. It must not be
// called for wire.ConcernStuck. The caller sets the policy and the time.
func Candidates(kind string) store.Selection {
	switch kind {
	case wire.ConcernSilent:
		return store.Selection{Lifecycle: wire.LifecycleUnknown}
	case wire.ConcernDown:
		return store.Selection{Presence: wire.Absent, Lifecycle: wire.LifecycleStopped}
	case wire.ConcernBlocked:
		return store.Selection{Readiness: wire.Blocked}
	case wire.ConcernClone:
		return store.Selection{CloneSuspected: true}
	case wire.ConcernNever:
		return store.Selection{Presence: wire.Never}
	}
	return store.Selection{Blocker: kind}
}

// Grace returns how much longer a machine may stay absent before it needs attention. It ignores a bad value of the
// label, which an older planed accepts.
func Grace(r *machine.Row, now time.Time) time.Duration {
	allowed, _ := naming.AllowedSilence(r.Labels)
	return max(0, allowed-max(0, now.Sub(r.LastCheck)))
}

// Down reports whether an agent that has stopped for this reason should have started again.
func Down(reason string) bool {
	return reason != wire.ReasonPerson && reason != wire.ReasonUninstall && reason != wire.ReasonRevoked
}
