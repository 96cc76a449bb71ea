package machine

import (
	"cmp"
	"errors"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machinecred"
)

// ErrCloneSuspected refuses a scheduled rotation, which would give the identity to whichever copy checks in first.
var ErrCloneSuspected = errors.New("cannot rotate the credential by age: two hosts appear to share this machine's identity")

// Request asks a machine to run its probes, upload its log or rotate its credential.
type Request struct {
	Kind string
	// LogLines is the number of log lines to upload. 0 means wire.DefaultLogLines.
	LogLines int
	// RotateIfOlderThan restricts a rotation to credentials that are at least this old.
	RotateIfOlderThan time.Duration
	// TargetCredentialKind is the kind of credential that the machine should have after a
	// rotation. NoKind keeps the current kind.
	TargetCredentialKind machinecred.Kind
}

// AddRequest records a request for the machine to pick up at its next check-in (R16). If a pending request of the same
// kind already covers the new one, AddRequest keeps the pending request. Otherwise, AddRequest replaces it.
func (r *Row) AddRequest(by Requester, req Request, now time.Time) ([]audit.Event, error) {
	if err := r.checkManagedBy(by); err != nil {
		return nil, err
	}

	var at *time.Time
	var replaces bool
	switch req.Kind {
	case wire.RequestLogs:
		wanted := cmp.Or(req.LogLines, wire.DefaultLogLines)
		pending := cmp.Or(r.PendingRequests.LogLines, wire.DefaultLogLines)
		at, replaces = &r.PendingRequests.LogsRequestedAt, wanted > pending
	case wire.RequestProbe:
		at, replaces = &r.PendingRequests.ProbeRequestedAt, true // always replace a pending request: its probes may already have run
	case wire.RequestRotate:
		at, replaces = &r.PendingRequests.RotateRequestedAt, r.differsFromTargetKind(req.TargetCredentialKind)
	default:
		return nil, ErrNoKind
	}

	if !at.IsZero() && !replaces {
		return nil, nil
	}

	if req.Kind == wire.RequestRotate && req.RotateIfOlderThan > 0 {
		// If CredentialIssuedAt is in the future, the clock was changed. The age of the credential is then unknown, so
		// treat it as old.
		if age := now.Sub(r.CredentialIssuedAt); age >= 0 && age < req.RotateIfOlderThan {
			return nil, nil
		}
		if r.CloneSuspected {
			return nil, ErrCloneSuspected
		}
	}

	// The machine sends this time back to identify the request, so it is truncated
	// to the precision of times in JSON.
	v := now.UTC().Truncate(time.Millisecond)
	// Give a new rotation request a timestamp after CredentialIssuedAt, even if the clock was set back. All completed
	// requests predate CredentialIssuedAt, so the machine cannot mistake the new request for one of them.
	if earliest := r.CredentialIssuedAt.UTC().Truncate(time.Millisecond).Add(time.Millisecond); req.Kind == wire.RequestRotate && v.Before(earliest) {
		v = earliest
	}

	// Timestamps identify requests, so a replacement must have a later timestamp than the pending request.
	if before := at.Add(time.Millisecond); !at.IsZero() && v.Before(before) {
		v = before
	}

	*at = v
	if req.Kind == wire.RequestLogs {
		r.PendingRequests.LogLines = req.LogLines
	}

	detail := map[string]string{"kind": req.Kind}
	if req.Kind == wire.RequestRotate && req.TargetCredentialKind != machinecred.NoKind {
		r.Credential.RequestKind(req.TargetCredentialKind)
		detail["rung"] = CredentialKindName(req.TargetCredentialKind)
	}

	return r.singleEvent(now, by.AuditActor, "machine.request", detail), nil
}

// RestoredCredential describes what happened to a machine's credential after the backup that is being restored.
type RestoredCredential struct {
	RotatedSinceBackup bool             // a rotation was requested or completed
	RequestedKind      machinecred.Kind // the kind that was last requested, or NoKind
	CloneSuspected     bool             // the machine was a suspected clone, so a copy has a valid credential
}

// ReviveCredential restores the suspicion of a clone, marks a retired credential as valid again, and requests a rotation. The
// request is always a new one, because a retired secret may have answered a pending one. A suspected clone gets none:
// a user must decide which host keeps the identity.
func (r *Row) ReviveCredential(by Requester, v RestoredCredential, now time.Time) ([]audit.Event, error) {
	var events []audit.Event
	r.PendingRequests.RotateRequestedAt = time.Time{}
	if v.CloneSuspected {
		r.CloneSuspected = true
		events = r.singleEvent(now, by.AuditActor, "machine.clone_suspected", nil)
	}

	if v.RotatedSinceBackup {
		r.CredentialRevivedAt = now.UTC()
		events = append(events, r.event(now, by.AuditActor, "credential.revive", nil))
	}

	if r.CloneSuspected {
		r.Credential.RequestKind(cmp.Or(v.RequestedKind, r.Credential.MTLS.RequestedKind))
		return events, nil
	}

	asked, err := r.AddRequest(by, Request{Kind: wire.RequestRotate, TargetCredentialKind: v.RequestedKind}, now)
	return append(events, asked...), err
}

// differsFromTargetKind reports whether kind differs from the credential kind that the machine uses or is switching to.
func (r *Row) differsFromTargetKind(kind machinecred.Kind) bool {
	k := &r.Credential.MTLS
	to := k.RequestedKind
	if to == machinecred.NoKind {
		to = machinecred.Bearer
		if k.Enabled {
			to = machinecred.MutualTLS
		}
	}
	return kind != machinecred.NoKind && kind != to
}

// ClearLogRequest clears the open log request if its timestamp equals the given one (R16). It reports whether the
// request was cleared.
func (r *Row) ClearLogRequest(request time.Time) bool {
	if r.PendingRequests.LogsRequestedAt.IsZero() || !r.PendingRequests.LogsRequestedAt.Equal(request) {
		return false
	}
	r.PendingRequests.LogsRequestedAt, r.PendingRequests.LogLines = time.Time{}, 0
	return true
}

// CheckMayReadLog returns ErrNotYours unless the person is allowed to read the machine's uploaded log.
func (r *Row) CheckMayReadLog(by Requester) error { return r.checkManagedBy(by) }
