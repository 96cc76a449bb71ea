package machine

import (
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machinecred"
)

// CertRequest is a machine's request for a certificate.
type CertRequest struct {
	Bearer       secret.Digest // digest of the presented secret
	PresentedKey secret.Digest // digest of the key in the connection's client certificate, or zero
	NewKey       secret.Digest // digest of the key to certify
	ExpiresAt    time.Time     // when the certificate will expire
	At           time.Time
	// MTLSUnreachable is wire.CertificateRequest.MTLSUnreachable.
	MTLSUnreachable bool
	// Switch is set only after the caller has verified that NewKey signed it.
	Switch *BearerSwitch
}

// BearerSwitch is a verified wire.BearerSwitch.
type BearerSwitch struct {
	RequestedAt time.Time
	Generation  int64
	Digest      secret.Digest
}

// Certify decides whether the machine gets a certificate. Renewals for the same key are not
// audited, because they happen many times a day and would add no information.
func (r *Row) Certify(c CertRequest) (did RotationOutcome, ev []audit.Event, err error) {
	if r.Advance.IsUnused() {
		return RotationOutcome{Validity: machinecred.Unknown}, nil, nil
	}
	if c.Switch != nil {
		return r.stageSwitch(c)
	}

	keys := r.Credential.Keys
	var changed bool
	did.Validity, changed, err = r.Credential.Certify(c.Bearer, c.PresentedKey, c.NewKey)
	if err != nil || (did.Validity != machinecred.Current && did.Validity != machinecred.Next) {
		return did, nil, err
	}

	if did.Validity == machinecred.Next {
		r.recordIssued(c.At)
		r.StagedAt = time.Time{}
		ev = r.promotionEvents(c.At)
	}

	if r.Credential.Keys != keys {
		did.Staged = true
		ev = append(ev, r.event(c.At, r.actor(), "credential.certify", nil))
	}

	noted := c.MTLSUnreachable && r.recordMTLSUnreachable(c.At)
	did.Changed = changed || noted || !r.CertifiedTo.Equal(c.ExpiresAt)
	did.SwitchRequestedAt = r.switchRequestedAt()
	r.CertifiedTo = c.ExpiresAt
	return did, ev, nil
}

// switchRequestedAt returns the time of the pending request to switch from mutual TLS to a bearer token, or zero.
func (r *Row) switchRequestedAt() time.Time {
	if keys := r.Credential.Keys; keys.Enabled && keys.RequestedKind == machinecred.Bearer {
		return r.Pending.Rotate
	}
	return time.Time{}
}

// stageSwitch stages the token whose first use ends mutual TLS. It requires the pending request, the current token and a key
// that the row accepts. Anything else is refused like a wrong secret.
func (r *Row) stageSwitch(c CertRequest) (did RotationOutcome, ev []audit.Event, err error) {
	trial := r.Credential
	validity, changed, err := trial.Certify(c.Bearer, secret.Digest{}, c.NewKey)
	asked := r.switchRequestedAt()
	if err != nil || validity != machinecred.Current || changed || asked.IsZero() || !asked.Equal(c.Switch.RequestedAt) {
		return RotationOutcome{Validity: machinecred.Unknown}, nil, err
	}
	if ev, err = r.stageCredential(c.Switch.Generation, c.Switch.Digest, c.At); err != nil {
		return RotationOutcome{Validity: validity}, nil, err
	}
	r.CertifiedTo = c.ExpiresAt
	return RotationOutcome{Validity: validity, Staged: len(ev) > 0, Changed: true, SwitchRequestedAt: asked}, ev, nil
}

// recordMTLSUnreachable records that the machine cannot reach the listener for mutual TLS. As with RecordStaleCredential, the blocker exists only
// while the machine is absent, and the next accepted check-in erases the fact.
func (r *Row) recordMTLSUnreachable(now time.Time) (changed bool) {
	if !r.Credential.Keys.Enabled || !r.Reported.NoMTLSSince.IsZero() {
		return false
	}
	r.Reported.NoMTLSSince = now.UTC()
	r.Reported.Digest = BodyDigest{} // the next accepted check-in must reach RecordCheckIn
	return true
}
