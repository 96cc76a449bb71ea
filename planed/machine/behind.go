package machine

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// A host whose disk was restored from a snapshot cannot report credential_behind, because the plane rejects its
// check-ins. The plane therefore derives that blocker.
//
// Invariant: a rejected request never changes what users see of a present machine. The row only records the fact,
// the blocker exists only while the machine is absent, and the next accepted check-in erases the fact.

// NoteBehind records that someone presented a credential that the machine once had. It reports whether the row
// changed. It ignores a machine that checked in recently, so a rejected copy causes no writes while the original runs.
func (r *Row) NoteBehind(p Policy, now time.Time) (changed bool) {
	if r.Deleted != nil || r.LastCheck.IsZero() || !r.Told.BehindSince.IsZero() {
		return false
	}
	// Half of the limit, so that the cause is known by the time the machine counts as absent.
	if now.Sub(r.LastCheck) <= p.For(r.Told.Interval).Silence()/2 {
		return false
	}
	r.Told.BehindSince = now.UTC()
	r.Told.Digest = BodyDigest{} // the next accepted check-in must reach RecordCheck
	return true
}

// BlockerCodes returns the codes under which a store indexes the machine. They can repeat. ShowsBlocker says
// which of them count.
func (r *Row) BlockerCodes() (codes []string) {
	for _, b := range r.Told.Blockers {
		codes = append(codes, b.Code)
	}
	if !r.Told.BehindSince.IsZero() {
		codes = append(codes, wire.ConcernBehind)
	}
	return codes
}

// ShowsBlocker reports whether a code of BlockerCodes applies to a machine with this presence.
func ShowsBlocker(code, presence string) bool {
	return code != wire.ConcernBehind || presence == wire.Absent
}

// blockers returns the reported blockers and the derived one. That one is a warning, because readiness is what the
// machine last reported.
func (r *Row) blockers(presence string) []wire.Blocker {
	all := append([]wire.Blocker{}, r.Told.Blockers...)
	if r.Told.BehindSince.IsZero() || !ShowsBlocker(wire.ConcernBehind, presence) {
		return all
	}
	return append(all, wire.Blocker{Code: wire.ConcernBehind, Severity: wire.SeverityWarn, Since: wire.TimeOf(r.Told.BehindSince),
		Detail: "a host presents an outdated credential of this machine; its disk was restored or copied",
		Remedy: "restore the newer credential files in the agent's data directory, or delete the machine and install it again"})
}
