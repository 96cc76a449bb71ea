package machine

import (
	"errors"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machinecred"
)

// AdvanceAdmission is the state of a machine that a person admitted in advance. Stores persist it as JSON.
//
// The invariant: at most one installation ever checks in with an admission, and only before it expires. While the admission
// is unused, the row accepts generation 1, which is in the file, for Row.JoinWithAdmission only. JoinWithAdmission stages a
// secret of the machine, together with its installation and its sealed audience and key. A later JoinWithAdmission replaces
// all three, so a machine can start over after a crash. The first use of the staged secret ends the admission, and makes
// generation 1 outdated.
//
// The credential is not marked as proven before that. Stores therefore take every request to the row, and answer none
// from their summary of it, which does not know the expiry.
type AdvanceAdmission struct {
	ExpiresAt         time.Time `json:"expires_at,omitzero"` // zero once the admission is used
	SealedAudienceKey []byte    `json:"sealed_address,omitempty"`
}

// IsUnused reports whether the machine was admitted in advance and has not checked in yet.
func (a AdvanceAdmission) IsUnused() bool { return !a.ExpiresAt.IsZero() }

func (a AdvanceAdmission) isExpired(now time.Time) bool {
	return a.IsUnused() && !now.Before(a.ExpiresAt)
}

// refusesCredential reports whether an unused admission keeps a secret with this validity from ordinary requests.
func (a AdvanceAdmission) refusesCredential(s machinecred.Validity, now time.Time) bool {
	switch s {
	case machinecred.Current:
		return a.IsUnused()
	case machinecred.Next:
		return a.isExpired(now)
	}
	return false
}

func (a AdvanceAdmission) view(now time.Time) *wire.MachineAdmission {
	if !a.IsUnused() {
		return nil
	}
	return &wire.MachineAdmission{ExpiresAt: wire.Time{Time: a.ExpiresAt}, Expired: a.isExpired(now)}
}

// JoinRequest is what a machine sends when it uses its admission.
type JoinRequest struct {
	Installation      secret.Digest
	SealedAudienceKey []byte
}

// ErrOtherRecord means that a joining installation already belongs to another machine record.
var ErrOtherRecord = errors.New("this installation is already admitted as another machine")

// JoinWithAdmission is like StageRotation, for the first request of a machine whose admission is unused.
func (r *Row) JoinWithAdmission(
	by PresentedCredential, generation int64, digest secret.Digest, j JoinRequest, now time.Time,
) (did RotationOutcome, ev []audit.Event, err error) {
	if by.Validity(&r.Credential) != machinecred.Current || r.AdvanceAdmission.isExpired(now) {
		return RotationOutcome{PresentedValidity: machinecred.Unknown}, nil, nil
	}

	did.PresentedValidity = machinecred.Current
	did.Staged, err = r.Credential.StageSecret(generation, digest)
	if err != nil {
		return did, nil, err
	}

	did.Joined = true
	if !did.Staged {
		return did, nil, nil
	}

	did.RowChanged = true
	r.InstallationDigest = j.Installation
	r.AdvanceAdmission.SealedAudienceKey = j.SealedAudienceKey
	return did, r.singleEvent(now, r.actor(), "credential.rotate", map[string]string{"generation": itoa(generation)}), nil
}

// SealedAudienceKey returns the sealed order audience and key, once it is certain which installation is the machine.
func (r *Row) SealedAudienceKey() []byte {
	if r.AdvanceAdmission.IsUnused() {
		return nil
	}
	return r.AdvanceAdmission.SealedAudienceKey
}
