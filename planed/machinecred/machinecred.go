// Package machinecred is the state machine of one machine's credential (R20). A row holds the current
// generation, sometimes the next one, and the most recently superseded ones. The package is pure: it
// has no clock, no store and no network. In one transaction, a store reads a Row, calls one method and
// writes the Row back. The store does not need to know why a transition is allowed.
//
// # Why no machine is locked out
//
// The invariant: at least one of the secrets on the machine's disk is accepted by the
// row. It does not have to be the newest one. The machine tries the next generation,
// then the current one, then the previous one, so a refused secret only costs it one
// more check-in. The row accepts CurrentSecret and, if it is set, StagedSecret.
//
// The invariant does not cover machines that were deleted, disks that were copied or
// reverted, and a store that was restored from an old backup (see package restore).
// For machines that use mutual TLS, see the next section.
//
// Let n be the current generation. Each event keeps the invariant:
//
//   - rotate(n, d): the machine presents secret n and stages the digest d of secret
//     n+1. It has already fsynced secret n+1 next to secret n. The row accepts n
//     before the request and both afterwards. So it does not matter whether the
//     request or the answer arrives. Repeating the request changes nothing.
//   - use(n+1) makes n+1 the current generation. From then on, the row refuses n, and ClassifySecret returns
//     Behind. The machine has n+1 on its disk, because it has just presented it, and keeps it at least
//     until n+2 has been accepted. So it does not matter whether the answer arrives.
//   - use(n) while n+1 is staged changes nothing. The row accepts n until n+1 has been used. The
//     machine can therefore lose the file with secret n+1 without harm, as long as it has not
//     presented that secret.
//   - rotate(n, d') after rotate(n, d), before n+1 was used, replaces d by d' in
//     StagedSecret. A machine sends d' only if it has lost the secret that matches d, and it then still has
//     secret n. If a delayed copy of the first request arrives after that, StagedSecret is d again, and the row
//     refuses the newest secret on the disk, which matches d'. The machine then presents n, which is
//     accepted, and sends d' again. CurrentSecret does not change meanwhile, because only a use of StagedSecret
//     changes it.
//   - Only the holder of the current generation can start a rotation. So a thief
//     with a superseded secret cannot change the row. If two machines share one
//     disk image, one of them keeps the identity and the other is refused as Behind.
//
// # Mutual TLS
//
// A row of kind mtls accepts certificates. It stores the digests of their keys. The
// bearer secret can then only be used to get another certificate for a key that was
// already certified (R27).
//
// The invariant has three parts. A machine that uses mutual TLS always holds a
// certificate that is accepted, or can get one with its bearer secret for the key
// in this row. A stolen bearer secret alone gets the same refusal as any unknown
// secret. While a machine moves between the kinds, one of the two is accepted at
// every moment.
//
//   - A certificate expires, but its key does not. The machine holds both the
//     bearer secret and the key, so it can ask for another certificate at any time.
//     If the machine sleeps past the expiry, or an answer is lost, it needs one
//     more request. A thief of the bearer secret cannot sign the request, and a
//     thief of the key cannot authenticate the request.
//   - Moving to mtls: a user's request (RequestedKind) allows the machine to get a first
//     key certified with its bearer secret. The machine has fsynced the key before
//     it asks. Until a certificate for it is used (RecordKeyUse), the bearer secret works
//     as before. A lost answer, a crash or an unreachable listener therefore leaves
//     the machine where it was. The first use of the certificate disables the
//     bearer secret in the same write. If the machine requests a certificate for
//     another key before that, this key replaces the first one. Only a machine that
//     has lost the first key does this, and its bearer secret still works.
//   - Replacing a key: another key is certified only over a connection authenticated with the current
//     key, and only with the bearer secret as well. The row then accepts both keys until the new one is
//     used, as with generations of secrets.
//   - Moving back to bearer: the machine stages generation n+1 in a request authenticated by its
//     certificate. If a user has requested the move, the first use of n+1 enables the bearer secret
//     and supersedes the key, again in one write. Generation n cannot do this, because it may have been
//     stolen long ago. Until n+1 is used, the certificate is accepted.
//   - If the listener is unreachable, the machine stages generation n+1 in a renewal instead. Its key then signs the
//     user's request and the new digest (see machine.Row.AuthorizeCertificate), so neither a stolen token nor a recorded renewal suffices.
//   - A superseded key is never certified again, no matter who asks. A machine
//     whose disk was reverted or copied is told that it is behind.
//
// # Deleted and unknown machines
//
// A deleted row accepts nothing. It tells the holders of its last secrets that the
// machine was deleted (R23). Everybody else learns nothing, not even from the time
// that an answer takes: ClassifySecret and ClassifyKey always compare the same number of digests in
// constant time, and a store substitutes the row UnknownRow for a missing one (R24).
package machinecred

import (
	"errors"

	"fleet.example/fleet/core/secret"
)

// MaxSuperseded is how many digests of old secrets a row keeps, so that it can tell an outdated secret from an unknown
// one.
const MaxSuperseded = 2

// Row is the credential part of a machine's row.
type Row struct {
	Generation        int64                        // generation of CurrentSecret; the first one is 1
	CurrentSecret     secret.Digest                // digest of the current secret; zero only in UnknownRow
	StagedSecret      secret.Digest                // digest of the secret with Generation+1; zero if none is staged
	SupersededSecrets [MaxSuperseded]secret.Digest // digests of earlier secrets, newest first; zero if there is none
	EverAccepted      bool                         // a credential of this row has been accepted at least once
	Deleted           bool
	MTLS              MTLSState
}

// UnknownRow is the placeholder row for an unknown machine ID. It rejects every secret.
var UnknownRow Row

// Validity is the result of judging a presented secret or key: whether the row accepts it, and
// if not, why.
type Validity int

const (
	Unknown Validity = iota // the row does not know the secret or key; the answer is a 401 that does not say why
	Current
	Next    // the next generation; it is accepted, and its first use makes it the current one
	Behind  // the secret or key was valid once, but a newer one replaced it
	Revoked // the secret or key was valid until the machine was deleted
	Barred  // the secret is correct, but the machine must use mutual TLS; gets the same 401 as Unknown
)

// IsAccepted reports whether the secret or key authenticates the machine.
func (v Validity) IsAccepted() bool { return v == Current || v == Next }

// ClassifySecret classifies a presented secret by its digest, without modifying the row. If the machine uses mutual TLS,
// even a correct secret is Barred, unless it is the new secret that the machine staged to switch back to bearer
// authentication.
func (r *Row) ClassifySecret(presented secret.Digest) Validity {
	s := r.classifyIgnoringMTLS(presented)
	movesToBearer := s == Next && r.MTLS.RequestedKind == Bearer
	isUnknownOrRevoked := s == Unknown || s == Revoked
	if !r.MTLS.Enabled || isUnknownOrRevoked || movesToBearer {
		return s
	}
	return Barred
}

func (r *Row) classifyIgnoringMTLS(presented secret.Digest) Validity {
	return r.validityOfMatch(secret.Match(presented, r.CurrentSecret, r.StagedSecret, r.SupersededSecrets[0], r.SupersededSecrets[1]))
}

// validityOfMatch converts the index of the matching secret or key to a Validity: 0 is the current one, 1 is
// the next, and higher indexes are superseded ones. A negative index means no match.
func (r *Row) validityOfMatch(i int) Validity {
	switch {
	case i < 0:
		return Unknown
	case r.Deleted:
		return Revoked
	case i == 0:
		return Current
	case i == 1:
		return Next
	default:
		return Behind
	}
}

// RecordSecretUse records that a secret was presented and returns the validity that it had before this use. The
// first use of the next generation makes it the current one. changed reports whether the row must be
// written.
func (r *Row) RecordSecretUse(presented secret.Digest) (s Validity, changed bool) {
	s = r.ClassifySecret(presented)
	switch s {
	case Next:
		r.promoteNext()
		if r.MTLS.Enabled {
			r.revertToBearer()
		}
		return s, true
	case Current:
		changed = !r.EverAccepted
		r.EverAccepted = true
		return s, changed
	default:
		return s, false
	}
}

func (r *Row) promoteNext() {
	copy(r.SupersededSecrets[1:], r.SupersededSecrets[:MaxSuperseded-1])
	r.SupersededSecrets[0] = r.CurrentSecret
	r.CurrentSecret, r.StagedSecret = r.StagedSecret, secret.Digest{}
	r.Generation++
	r.EverAccepted = true
}

// Errors returned by StageSecret. It is safe for them to be specific, because only authenticated machines see them.
var (
	ErrGeneration = errors.New("the new generation must be the current generation plus one")
	ErrReused     = errors.New("the digest belongs to an earlier generation")
	ErrNoDigest   = errors.New("the digest is empty")
)

// StageSecret stages digest as the next generation. The caller must have passed the
// presented secret to RecordSecretUse in the same transaction, which ensures that this secret is the current one.
// Repeating a request gives the same result.
func (r *Row) StageSecret(generation int64, digest secret.Digest) (changed bool, err error) {
	if digest.IsZero() {
		return false, ErrNoDigest
	}

	// Use Match instead of ==, because it compares digests in constant time.
	switch i := secret.Match(digest, r.CurrentSecret, r.StagedSecret, r.SupersededSecrets[0], r.SupersededSecrets[1]); {
	case i == 0 && generation == r.Generation, i == 1 && generation == r.Generation+1:
		return false, nil
	case i >= 0 && i != 1:
		return false, ErrReused
	case generation != r.Generation+1:
		return false, ErrGeneration
	}

	r.StagedSecret = digest
	return true, nil
}

// AdmitOutcome is the outcome of admitting a machine. It is AdmitNew for a new machine; Row.Readmit returns the
// other values.
type AdmitOutcome int

const (
	AdmitNew       AdmitOutcome = iota // the machine is new and had no row
	AdmitReplaced                      // the new credential replaced one that had never been accepted
	AdmitUnchanged                     // the row already has the digest of this credential; nothing changes
	AdmitInUse                         // the machine has already used its existing credential, which is kept (R23)
)

// NewRow returns the row of a new machine.
func NewRow(digest secret.Digest) Row { return Row{Generation: 1, CurrentSecret: digest} }

// Readmit readmits an installation that already has a row. It replaces the stored credential only if the machine
// has never authenticated with it (R6).
func (r *Row) Readmit(digest secret.Digest) AdmitOutcome {
	switch i := secret.Match(digest, r.CurrentSecret, r.StagedSecret); {
	case i >= 0:
		return AdmitUnchanged
	case r.EverAccepted:
		return AdmitInUse
	}
	// The replaced secret was never used, so no machine depends on it.
	r.CurrentSecret, r.StagedSecret = digest, secret.Digest{}
	return AdmitReplaced
}

// MarkDeleted marks the row as deleted. The row keeps its digests, so that the plane can still recognize the machine
// and tell it about the deletion.
func (r *Row) MarkDeleted() { r.Deleted = true }
