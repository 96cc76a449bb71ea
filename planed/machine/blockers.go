package machine

import (
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// allBlockers returns the reported blockers, and those that only the plane knows. The latter are warnings, because
// readiness is what the machine last reported.
func (r *Row) allBlockers() []wire.Blocker {
	all := append([]wire.Blocker{}, r.Reported.Blockers...)
	if since := r.Reported.CredentialBehindSince; !since.IsZero() {
		all = append(all, wire.Blocker{Code: wire.ConcernBehind, Severity: wire.SeverityWarn, Since: wire.TimeOrNil(since),
			Detail: "a host is using an outdated credential for this machine; its disk was restored or copied",
			Remedy: "restore the newer credential files in the agent's data directory, or delete the machine and install it again"})
	}

	if since := r.Reported.NoMTLSSince; !since.IsZero() {
		all = append(all, wire.Blocker{Code: wire.ConcernMTLS, Severity: wire.SeverityWarn, Since: wire.TimeOrNil(since),
			Detail: "the machine reached the plane's main port, but cannot connect to the port for mutual TLS",
			Remedy: "open that port in the firewall, or run fleet rotate MACHINE --kind bearer"})
	}

	if since := r.CredentialRevivedAt; !since.IsZero() {
		all = append(all, wire.Blocker{Code: wire.ConcernRevived, Severity: wire.SeverityWarn, Since: wire.TimeOrNil(since),
			Detail: "restoring the plane from a backup undid a rotation, so the old credential is valid again",
			Remedy: "run fleet rotate MACHINE --wait"})
	}

	if r.NamedBy == NameWasTaken {
		all = append(all, wire.Blocker{Code: wire.ConcernNameTaken, Severity: wire.SeverityWarn,
			Detail: "the machine is unnamed, because another machine had the name of its host",
			Remedy: "run fleet rename " + r.ID + " NAME"})
	}

	if r.Reported.IsTooOld() {
		all = append(all, wire.Blocker{Code: wire.ConcernOldAgent, Severity: wire.SeverityWarn,
			Detail: "the agent is too old for most commands", Remedy: "run fleet update MACHINE --or-order"})
	}

	return all
}

// IndexedBlockerCodes returns the codes under which a store indexes the machine. They can repeat. BlockerApplies says
// which of them count.
func (r *Row) IndexedBlockerCodes() (codes []string) {
	for _, b := range r.allBlockers() {
		codes = append(codes, b.Code)
	}
	if wire.SessionCountsFromFacts(r.Reported.Facts) != (wire.SessionCounts{}) {
		codes = append(codes, SessionsIndexCode)
	}
	return codes
}

// SessionsIndexCode is indexed like the code of a blocker, so that the stores can find machines with waiting or unread sessions.
// It is not a blocker, and no count of blockers includes it.
const SessionsIndexCode = "#sessions"

// BlockerApplies reports whether a code of IndexedBlockerCodes applies to a machine with this presence.
func BlockerApplies(code, presence string) bool {
	return presence == wire.Absent || !slices.Contains(CausesOfAbsence, code)
}

// CausesOfAbsence lists the blockers that the plane derives from the other requests of a machine that cannot check in.
var CausesOfAbsence = []string{wire.ConcernBehind, wire.ConcernMTLS}

func (r *Row) applicableBlockers(presence string) []wire.Blocker {
	return slices.DeleteFunc(r.allBlockers(), func(b wire.Blocker) bool { return !BlockerApplies(b.Code, presence) })
}
