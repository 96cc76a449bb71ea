package machinecred

import (
	"errors"

	"fleet.example/fleet/core/secret"
)

// Kind is how a machine proves its identity.
type Kind uint8

const (
	NoKind Kind = iota // as a value of MTLSState.RequestedKind, means that no switch was requested
	Bearer
	MutualTLS
)

// MTLSState is the part of a row that mutual TLS needs (R27). A key is identified by the
// digest of its SubjectPublicKeyInfo.
type MTLSState struct {
	Enabled       bool          // the machine uses mutual TLS
	RequestedKind Kind          // the credential kind that a person asked the machine to switch to; cleared after the switch
	CurrentKey    secret.Digest // digest of the key whose certificates are in use; zero without mutual TLS
	StagedKey     secret.Digest // digest of a key that is certified but not used yet; zero if there is none
	PreviousKey   secret.Digest // digest of the previous key, which is never certified again
}

// ClassifyKey returns the validity of a certificate with this key. The caller must have verified the
// certificate, because ClassifyKey compares only its key.
func (r *Row) ClassifyKey(key secret.Digest) Validity {
	return r.validityOfMatch(secret.Match(key, r.MTLS.CurrentKey, r.MTLS.StagedKey, r.MTLS.PreviousKey))
}

// RecordKeyUse records that a certificate was presented, as RecordSecretUse does for a secret. The first use of
// MTLS.StagedKey makes it the current key. For a machine that has been using its bearer secret, this also
// completes the move to mutual TLS.
func (r *Row) RecordKeyUse(key secret.Digest) (s Validity, changed bool) {
	s = r.ClassifyKey(key)
	if s != Next {
		return s, false
	}

	k := &r.MTLS
	if !k.CurrentKey.IsZero() {
		k.PreviousKey = k.CurrentKey
	}

	k.CurrentKey, k.StagedKey, k.Enabled = key, secret.Digest{}, true
	if k.RequestedKind == MutualTLS {
		k.RequestedKind = NoKind
	}

	r.EverAccepted = true
	return s, true
}

// revertToBearer moves the machine back from mutual TLS to bearer, and supersedes its key.
func (r *Row) revertToBearer() {
	r.MTLS = MTLSState{PreviousKey: r.MTLS.CurrentKey}
}

// RequestKind records a request to switch the machine to the given credential kind. If this cancels an unfinished
// switch to mutual TLS, RequestKind also discards the key that was certified for that switch.
func (r *Row) RequestKind(to Kind) {
	r.MTLS.RequestedKind = to
	if to == Bearer && !r.MTLS.Enabled {
		r.MTLS.StagedKey = secret.Digest{}
	}
}

// UsesRequestedKind reports whether the machine already uses the kind of credential that was last requested.
func (r *Row) UsesRequestedKind() bool {
	t := r.MTLS.RequestedKind
	return t == NoKind || (t == MutualTLS) == r.MTLS.Enabled
}

// ErrSuperseded is the error for a request to certify a key that was replaced. This keeps a machine with a
// reverted or cloned disk from reviving an old key.
var ErrSuperseded = errors.New("this key was replaced by a newer one")

// AuthorizeCertificate judges a request for a certificate. All parameters are digests: "bearer" is the presented secret,
// "presentedKey" is the key that authenticated the connection (zero without a client certificate), and "key" is the key to
// certify. The caller must have checked that the machine holds the key to certify. If the request is accepted,
// AuthorizeCertificate records the use of the secret, like RecordSecretUse, and stores the key if it is new. If the request
// is refused, nothing changes.
func (r *Row) AuthorizeCertificate(bearer, presentedKey, key secret.Digest) (s Validity, changed bool, err error) {
	s = r.classifyIgnoringMTLS(bearer)
	if s != Current && s != Next {
		return s, false, nil
	}

	k := &r.MTLS
	switch secret.Match(key, k.CurrentKey, k.StagedKey, k.PreviousKey) {
	case 0, 1:
	case 2:
		return s, false, ErrSuperseded
	default:
		h := r.ClassifyKey(presentedKey)
		switch {
		case k.Enabled && h.IsAccepted():
		case !k.Enabled && k.RequestedKind == MutualTLS:
		default:
			return Barred, false, nil
		}
		k.StagedKey, changed = key, true
	}

	if s == Next {
		r.promoteNext()
		changed = true
	}

	return s, changed, nil
}
