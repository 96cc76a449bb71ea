package machine

import (
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machinecred"
)

// Certification is a machine's request for a certificate.
type Certification struct {
	Bearer    secret.Digest // digest of the presented secret
	Presented secret.Digest // digest of the key in the connection's client certificate, or zero
	Key       secret.Digest // digest of the key to certify
	Until     time.Time     // when the certificate will expire
	At        time.Time
	// Unreachable is wire.CertificateRequest.MTLSUnreachable.
	Unreachable bool
	// Switch is set only after the caller has verified that Key signed it.
	Switch *Switch
}

// Switch is a verified wire.BearerSwitch.
type Switch struct {
	RequestedAt time.Time
	Generation  int64
	Digest      secret.Digest
}

// Certify decides whether the machine gets a certificate. Renewals for the same key are not
// audited, because they happen many times a day and would add no information.
func (r *Row) Certify(c Certification) (did Rotated, ev []audit.Event, err error) {
	if r.Advance.Unused() {
		return Rotated{Validity: machinecred.Unknown}, nil, nil
	}
	if c.Switch != nil {
		return r.stageSwitch(c)
	}

	keys := r.Credential.Keys
	var changed bool
	did.Validity, changed, err = r.Credential.Certify(c.Bearer, c.Presented, c.Key)
	if err != nil || (did.Validity != machinecred.Current && did.Validity != machinecred.Next) {
		return did, nil, err
	}

	if did.Validity == machinecred.Next {
		r.noteIssued(c.At)
		r.StagedAt = time.Time{}
		ev = r.promoted(c.At)
	}

	if r.Credential.Keys != keys {
		did.Staged = true
		ev = append(ev, r.event(c.At, r.actor(), "credential.certify", nil))
	}

	noted := c.Unreachable && r.noteUnreachable(c.At)
	did.Changed = changed || noted || !r.CertifiedTo.Equal(c.Until)
	did.SwitchAsked = r.switchAsked()
	r.CertifiedTo = c.Until
	return did, ev, nil
}

// switchAsked returns the time of the pending request to switch from mutual TLS to a bearer token, or zero.
func (r *Row) switchAsked() time.Time {
	if keys := r.Credential.Keys; keys.Mtls && keys.Toward == machinecred.Bearer {
		return r.Asked.Rotate
	}
	return time.Time{}
}

// stageSwitch stages the token whose first use ends mutual TLS. It requires the pending request, the current token and a key
// that the row accepts. Anything else is refused like a wrong secret.
func (r *Row) stageSwitch(c Certification) (did Rotated, ev []audit.Event, err error) {
	trial := r.Credential
	validity, changed, err := trial.Certify(c.Bearer, secret.Digest{}, c.Key)
	asked := r.switchAsked()
	if err != nil || validity != machinecred.Current || changed || asked.IsZero() || !asked.Equal(c.Switch.RequestedAt) {
		return Rotated{Validity: machinecred.Unknown}, nil, err
	}
	if ev, err = r.stage(c.Switch.Generation, c.Switch.Digest, c.At); err != nil {
		return Rotated{Validity: validity}, nil, err
	}
	r.CertifiedTo = c.Until
	return Rotated{Validity: validity, Staged: len(ev) > 0, Changed: true, SwitchAsked: asked}, ev, nil
}

// noteUnreachable records that the machine cannot reach the listener for mutual TLS. As with NoteBehind, the blocker exists only
// while the machine is absent, and the next accepted check-in erases the fact.
func (r *Row) noteUnreachable(now time.Time) (changed bool) {
	if !r.Credential.Keys.Mtls || !r.Reported.NoMTLSSince.IsZero() {
		return false
	}
	r.Reported.NoMTLSSince = now.UTC()
	r.Reported.Digest = BodyDigest{} // the next accepted check-in must reach RecordCheckIn
	return true
}
