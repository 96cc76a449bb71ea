// Package attention decides what needs a user's attention. The overview of `fleet`, the web pages and the
// notifications all ask it, so that they agree. Package alertkind declares the kinds.
//
// The invariant: something needs attention if it has gone wrong and nobody has chosen or allowed it. A machine within the
// silence that its label allows, an agent that a user has stopped and an order that a user has stopped need none.
// A failed order needs attention until it is resolved (see store.OrderFilter.Unresolved), or its record is deleted.
//
// The package must not know HTTP, or how a message reaches a user.
package attention

import (
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/alertkind"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// IndexedConcernKinds lists the concerns that the index of machines can find, the most urgent first.
var IndexedConcernKinds = slices.DeleteFunc(slices.Clone(alertkind.Kinds), func(k alertkind.Kind) bool {
	return k.MachineConcern == nil || k.Name == wire.ConcernStuck
})

// CandidateSelection selects the machines that can have a concern of IndexedConcernKinds, unless RemainingAllowedAbsence or
// ShouldHaveRestarted excuses them. The caller sets the policy and the time.
func CandidateSelection(kind string) store.Selection {
	m := alertkind.ByName(kind).MachineConcern
	return store.Selection{Presence: m.PresenceFilter, Lifecycle: m.LifecycleFilter, Readiness: m.ReadinessFilter,
		Blocker: m.BlockerFilter, CloneSuspected: m.OnlyClones}
}

// DiskIsLow reports whether the store's disk needs attention. All sizes are in bytes. The warning comes while there is still room
// for a backup, and for the export that must precede the pruning of the audit log.
func DiskIsLow(free, total, auditLog int64) bool {
	return free < min(total/10, 1<<30)+2*auditLog
}

// RemainingAllowedAbsence returns how much longer a machine may stay absent before it needs attention. It ignores a bad
// value of the label, which an older planed accepts.
func RemainingAllowedAbsence(r *machine.Row, now time.Time) time.Duration {
	allowed, _ := naming.AllowedSilence(r.Labels)
	return max(0, allowed-max(0, now.Sub(r.LastCheckIn)))
}

// ShouldHaveRestarted reports whether an agent that has stopped for this reason should have started again.
func ShouldHaveRestarted(reason string) bool {
	return reason != wire.ReasonPerson && reason != wire.ReasonUninstall && reason != wire.ReasonRevoked
}

// IsOverdueAfterStop reports whether a machine that is stopped and absent has the concern wire.ConcernDown.
func IsOverdueAfterStop(r *machine.Row, now time.Time) bool {
	hasOwnConcern := !r.Reported.CredentialBehindSince.IsZero() || !r.Reported.NoMTLSSince.IsZero()
	return ShouldHaveRestarted(r.Reported.StopReason) && RemainingAllowedAbsence(r, now) == 0 && !hasOwnConcern
}
