package machine

import (
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machinecred"
)

// CertRequest is a machine's request for a certificate.
type CertRequest struct {
	BearerDigest        secret.Digest // digest of the presented secret
	ClientCertKeyDigest secret.Digest // digest of the key in the connection's client certificate, or zero
	NewKeyDigest        secret.Digest // digest of the key to certify
	CertExpiresAt       time.Time     // when the certificate will expire
	At                  time.Time
	// MTLSUnreachable is wire.CertificateRequest.MTLSUnreachable.
	MTLSUnreachable bool
	// SwitchToBearer is set only after the caller has verified that NewKeyDigest signed it.
	SwitchToBearer *BearerSwitch
}

// BearerSwitch is a verified wire.BearerSwitch.
type BearerSwitch struct {
	RequestedAt    time.Time
	NewGeneration  int64
	NewTokenDigest secret.Digest
}

// AuthorizeCertificate decides whether the machine gets a certificate. Renewals for the same key are not
// audited, because they happen many times a day and would add no information.
func (r *Row) AuthorizeCertificate(c CertRequest) (did RotationOutcome, ev []audit.Event, err error) {
	if r.AdvanceAdmission.IsUnused() {
		return RotationOutcome{PresentedValidity: machinecred.Unknown}, nil, nil
	}
	if c.SwitchToBearer != nil {
		return r.stageBearerSwitch(c)
	}

	keys := r.Credential.MTLS
	var changed bool
	did.PresentedValidity, changed, err = r.Credential.AuthorizeCertificate(c.BearerDigest, c.ClientCertKeyDigest, c.NewKeyDigest)
	if err != nil || !did.PresentedValidity.IsAccepted() {
		return did, nil, err
	}

	if did.PresentedValidity == machinecred.Next {
		r.recordNewCredential(c.At)
		r.CredentialStagedAt = time.Time{}
		ev = r.credentialPromotedEvents(c.At)
	}

	if r.Credential.MTLS != keys {
		did.Staged = true
		ev = append(ev, r.event(c.At, r.actor(), "credential.certify", nil))
	}

	noted := c.MTLSUnreachable && r.recordMTLSUnreachable(c.At)
	did.RowChanged = changed || noted || !r.CertExpiresAt.Equal(c.CertExpiresAt)
	did.BearerSwitchRequestedAt = r.bearerSwitchRequestedAt()
	r.CertExpiresAt = c.CertExpiresAt
	return did, ev, nil
}

// bearerSwitchRequestedAt returns the time of the pending request to switch from mutual TLS to a bearer token, or zero.
func (r *Row) bearerSwitchRequestedAt() time.Time {
	if keys := r.Credential.MTLS; keys.Enabled && keys.RequestedKind == machinecred.Bearer {
		return r.PendingRequests.RotateRequestedAt
	}
	return time.Time{}
}

// stageBearerSwitch stages the token whose first use ends mutual TLS. It requires the pending request, the current token and a key
// that the row accepts. Anything else is refused like a wrong secret.
func (r *Row) stageBearerSwitch(c CertRequest) (did RotationOutcome, ev []audit.Event, err error) {
	trial := r.Credential
	validity, changed, err := trial.AuthorizeCertificate(c.BearerDigest, secret.Digest{}, c.NewKeyDigest)
	asked := r.bearerSwitchRequestedAt()
	isAuthorized := err == nil && validity == machinecred.Current && !changed
	answersRequest := !asked.IsZero() && asked.Equal(c.SwitchToBearer.RequestedAt)
	if !isAuthorized || !answersRequest {
		return RotationOutcome{PresentedValidity: machinecred.Unknown}, nil, err
	}
	if ev, err = r.stageCredential(c.SwitchToBearer.NewGeneration, c.SwitchToBearer.NewTokenDigest, c.At); err != nil {
		return RotationOutcome{PresentedValidity: validity}, nil, err
	}
	r.CertExpiresAt = c.CertExpiresAt
	return RotationOutcome{PresentedValidity: validity, Staged: len(ev) > 0, RowChanged: true, BearerSwitchRequestedAt: asked}, ev, nil
}

// recordMTLSUnreachable records that the machine cannot reach the listener for mutual TLS. As with RecordStaleCredential,
// the blocker exists only while the machine is absent, and the next accepted check-in erases the fact.
func (r *Row) recordMTLSUnreachable(now time.Time) (changed bool) {
	if !r.Credential.MTLS.Enabled || !r.Reported.NoMTLSSince.IsZero() {
		return false
	}
	r.Reported.NoMTLSSince = now.UTC()
	r.Reported.BodyDigest = BodyDigest{} // the next accepted check-in must reach RecordCheckIn
	return true
}
