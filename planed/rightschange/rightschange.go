// Package rightschange decides whether an SSH key may authorize ("vouch for") a change to access rights.
//
// # The invariant
//
// A login session lasts twelve hours, and its token is in a file that can be stolen. A session must not be able
// to create a right that outlives the session or is stronger than it. These changes therefore must be signed
// with one of the caller's keys:
//
//   - adding and removing keys, inviting, locking, unlocking and removing users, and changing their roles
//   - creating and deleting automation tokens
//   - transferring a machine
//
// The signature covers the change itself. A login's signature is also accepted for ten minutes, because
// released versions of fleet sign only logins.
//
// Other changes need only the session:
//
//   - Admitting and approving machines gives nobody access to an existing machine. For
//     stricter checks, there is planed serve --require-touch.
//   - Renaming, labeling, rotating and deleting machines give nobody a right.
//   - A browser session can only approve and deny machines. It ends with the login session
//     that opened it.
//
// # New keys
//
// A key that was added to an existing user can log in at once, but cannot authorize changes in its first hour.
// A thief who adds a key of their own therefore cannot use it at once to remove the others, and the user has
// time to notice. Keys from an invitation vouch at once, because an owner, or an administrator on the plane's
// host, issued the invitation.
//
// # Where this could break
//
// A key could be removed between the check and the change. A store therefore decides in
// the transaction that makes the change (machine.Requester carries the Proof).
//
// The package must not know about HTTP, stores or signatures.
package rightschange

import (
	"errors"
	"time"
)

const (
	// RecentLoginWindow is how long after logging in a person can make changes without signing again.
	RecentLoginWindow = 10 * time.Minute
	// NewKeyWaitPeriod is how long a key added to an existing person must wait before it can vouch.
	NewKeyWaitPeriod = time.Hour
)

var (
	// ErrUnsigned is the error for a change without a recent signature.
	ErrUnsigned = errors.New("this change requires a signature from your SSH key, or a login within the last ten minutes")
	// ErrTouchRequired means that the plane requires a security key, and the person has not recently touched one to
	// sign.
	ErrTouchRequired = errors.New("this change requires a touch of your security key, unless you touched it to log in within the last ten minutes")
)

// KeyTooNewError means that the signing key was added too recently to authorize changes.
type KeyTooNewError struct {
	Key       string    // fingerprint
	ValidFrom time.Time // when the key can first authorize changes
}

func (e *KeyTooNewError) Error() string {
	return "the key " + e.Key + " was added less than an hour ago; it can log in, but it cannot sign changes until " +
		e.ValidFrom.UTC().Format(time.DateTime) + " UTC" // the plane does not know the reader's zone
}

// Proof describes how a request was signed. The zero value stands for an unsigned request.
type Proof struct {
	SignerFingerprint string // fingerprint of the key that signed the request, or ""
	LoginFingerprint  string // for the audit log: the key that opened the session
	Touched           bool   // the request was signed with a security key, which was touched
	NeedsTouch        bool   // the plane requires the person to touch a security key
}

// Signature describes a signature that was made with one of the person's keys.
type Signature struct {
	KeyFingerprint string    // fingerprint
	KeyValidFrom   time.Time // when the key can first authorize changes; zero if it has no waiting period
	SignedAt       time.Time // when the key signed
	Touched        bool
}

// CheckAuthorizes returns nil if the signature authorizes a change at the given time.
func (s Signature) CheckAuthorizes(needsTouch bool, now time.Time) error {
	switch old := now.Sub(s.SignedAt).Abs() >= RecentLoginWindow; { // Abs, because SignedAt is in the future if the clock was set back
	case old && needsTouch:
		return ErrTouchRequired
	case old:
		return ErrUnsigned
	case s.SignedAt.Before(s.KeyValidFrom):
		return &KeyTooNewError{Key: s.KeyFingerprint, ValidFrom: s.KeyValidFrom}
	case needsTouch && !s.Touched:
		return ErrTouchRequired
	}
	return nil
}
