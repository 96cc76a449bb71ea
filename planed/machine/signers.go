package machine

import (
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/compat"
)

// maxAuditedSigners is how many keys one detail of an audit entry names.
const maxAuditedSigners = 16

// recordSigners stores the signers of a check-in. A machine that cannot say which keys it accepts may still accept those that
// it reported before, so they stay.
func (r *Reported) recordSigners(b *wire.CheckBody) {
	reported := validFingerprints(b.SignerFingerprints)
	if len(reported) == 0 && !isSignerListComplete(b) {
		if r.SignerKinds != nil || b.SignerKinds != nil {
			r.SignerKinds = signerKindsOf(r.Signers, r.SignerKinds)
			r.SignerKinds.Incomplete = true
		}
		return
	}

	r.Signers = reported
	r.SignerKinds = nil
	if b.SignerKinds != nil {
		r.SignerKinds = signerKindsOf(reported, b.SignerKinds)
		r.SignerKinds.Incomplete = b.SignerKinds.Incomplete || len(b.SignerFingerprints) > wire.MaxReportedSigners
		if team := b.SignerKinds.TeamReport; team != nil && team.WithinSizeLimits() {
			r.SignerKinds.TeamReport = team
		}
	}
}

// hasNewerMemberList reports whether the machine got a member list since an earlier report. A list in the first report came with
// the machine's bundle.
func (r *Reported) hasNewerMemberList(before *Reported) bool {
	return before.SignerKinds != nil && r.memberListNumber() > before.memberListNumber()
}

// memberListNumber returns the number of the machine's member list, or -1 if it reports none.
func (r *Reported) memberListNumber() int64 {
	if r.SignerKinds == nil || r.SignerKinds.TeamReport == nil {
		return -1
	}
	return r.SignerKinds.TeamReport.ListNumber
}

// isSignerListComplete reports whether a check-in without signers means that the machine has none.
func isSignerListComplete(b *wire.CheckBody) bool {
	if b.SignerKinds != nil {
		return !b.SignerKinds.Incomplete
	}
	return compat.OldAgentHasReadSigners(b)
}

func isSignersUnreadable(b wire.Blocker) bool { return b.Code == wire.OrderSignersUnreadable }

// validFingerprints returns the valid fingerprints, at most wire.MaxReportedSigners.
func validFingerprints(all []string) (valid []string) {
	for _, s := range all {
		if wire.IsFingerprint(s) && len(valid) < wire.MaxReportedSigners {
			valid = append(valid, s)
		}
	}
	return valid
}

// signerKindsOf returns the kinds of these keys, and of no others. "reported" may be nil.
func signerKindsOf(keys []string, reported *wire.SignerKinds) *wire.SignerKinds {
	kinds := new(wire.SignerKinds)
	for _, key := range keys {
		switch reported.KindOf(key) {
		case wire.SignerOrdersOnly:
			kinds.OrdersOnlyKeys = append(kinds.OrdersOnlyKeys, key)
		case wire.SignerLimited:
			kinds.LimitedKeys = append(kinds.LimitedKeys, key)
			kinds.AddExpiry(key, reported.ValidUntilByKey[key])
		}
	}
	return kinds
}

// ReportedSigners returns what the machine last said about its signers, without the age.
func (r *Row) ReportedSigners() *wire.MachineSigners {
	t := &r.Reported
	report := &wire.MachineSigners{Signers: []wire.ReportedSigner{}}
	for _, key := range t.Signers {
		report.Signers = append(report.Signers, wire.ReportedSigner{Fingerprint: key, Kind: t.SignerKinds.KindOf(key)})
	}

	if t.SignerKinds != nil {
		report.Incomplete = t.SignerKinds.Incomplete
		report.ValidUntilByKey = t.SignerKinds.ValidUntilByKey
		report.TeamReport = t.SignerKinds.TeamReport
		return report
	}

	unread := len(t.Signers) == 0 && t.ProbedAt.IsZero()
	report.Incomplete = unread || len(t.Signers) == wire.MaxReportedSigners || slices.ContainsFunc(t.Blockers, isSignersUnreadable)
	return report
}

// versionAndSignerEvents returns the audit events for a changed version and changed signers. The first check-in changes neither.
func (r *Row) versionAndSignerEvents(before *Reported, now time.Time) (events []audit.Event) {
	if before.SaidLifecycle == "" {
		return nil
	}
	if from, to := before.Version, r.Reported.Version; from != to && from != "" && to != "" {
		events = append(events, r.event(now, r.actor(), "machine.update", map[string]string{"from": from, "to": to}))
	}
	if detail := signerChanges(before, &r.Reported); len(detail) > 0 {
		events = append(events, r.event(now, r.actor(), "machine.signers", detail))
	}
	return events
}

// signerChanges names the keys that were added, were removed, or have another kind.
func signerChanges(before, after *Reported) map[string]string {
	changes := map[string][]string{}
	for _, key := range after.Signers {
		was, is := before.SignerKinds.KindOf(key), after.SignerKinds.KindOf(key)
		switch {
		case !slices.Contains(before.Signers, key):
			changes["added"] = append(changes["added"], key+" ("+string(is)+")")
		case was != is && was != wire.SignerUnstated && is != wire.SignerUnstated:
			changes["changed"] = append(changes["changed"], key+" ("+string(is)+")")
		}
	}

	for _, key := range before.Signers {
		if !slices.Contains(after.Signers, key) {
			changes["removed"] = append(changes["removed"], key)
		}
	}

	detail := map[string]string{}
	for name, keys := range changes {
		detail[name] = strings.Join(keys[:min(len(keys), maxAuditedSigners)], ", ")
		if more := len(keys) - maxAuditedSigners; more > 0 {
			detail[name] += " and " + itoa(int64(more)) + " more"
		}
	}

	return detail
}
