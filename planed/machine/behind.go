package machine

import "time"

// A host whose disk was restored from a snapshot cannot report credential_behind, because the plane rejects its
// check-ins. The plane therefore derives that blocker.
//
// Invariant: a rejected request never changes what users see of a present machine. The row only records the fact,
// the blocker exists only while the machine is absent, and the next accepted check-in erases the fact.

// RecordStaleCredential records that someone presented a credential that the machine once had. It reports whether the row
// changed. It ignores a machine that checked in recently, so a rejected copy causes no writes while the original runs.
func (r *Row) RecordStaleCredential(p Policy, now time.Time) (changed bool) {
	if r.Deleted != nil || r.LastCheckIn.IsZero() || !r.Reported.CredentialBehindSince.IsZero() {
		return false
	}
	// Half of the limit, so that the cause is known by the time the machine counts as absent.
	if now.Sub(r.LastCheckIn) <= p.WithOwnInterval(r.Reported.OwnInterval).AbsenceTimeout()/2 {
		return false
	}
	r.Reported.CredentialBehindSince = now.UTC()
	r.Reported.BodyDigest = BodyDigest{} // the next accepted check-in must reach RecordCheckIn
	return true
}
