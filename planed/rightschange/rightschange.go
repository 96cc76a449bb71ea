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
// the transaction that makes the change (machine.By carries the Proof).
//
// The package must not know about HTTP, stores or signatures.
package rightschange

import (
	"errors"
	"time"
)

const (
	// Recent is how long after logging in a person can make changes without signing again.
	Recent = 10 * time.Minute
	// Youth is how long a key added to an existing person must wait before it can vouch.
	Youth = time.Hour
)

var (
	// ErrUnsigned is the error for a change without a recent signature.
	ErrUnsigned = errors.New("this change requires a signature from your SSH key, or a login within the last ten minutes")
	// ErrUntouched means that the plane requires a security key, and the person has not recently touched one to
	// sign.
	ErrUntouched = errors.New("this change requires a touch of your security key, unless you touched it to log in within the last ten minutes")
)

// YoungError means that the signing key was added too recently to authorize changes.
type YoungError struct {
	Key  string    // fingerprint
	From time.Time // when the key can first authorize changes
}

func (e *YoungError) Error() string {
	return "the key " + e.Key + " was added less than an hour ago; it can log in, but it cannot sign changes until " +
		e.From.UTC().Format(time.DateTime) + " UTC" // the plane does not know the reader's zone
}

// Proof describes how a request was signed. The zero value stands for an unsigned request.
type Proof struct {
	Key        string // fingerprint of the key that signed the request, or ""
	Touched    bool   // the request was signed with a security key, which was touched
	NeedsTouch bool   // the plane requires the person to touch a security key
}

// Signature describes a signature that was made with one of the person's keys.
type Signature struct {
	Key     string    // fingerprint
	From    time.Time // when the key can first authorize changes; zero if it has no waiting period
	At      time.Time // when the key signed
	Touched bool
}

// Check returns nil if the signature authorizes a change at the given time.
func (s Signature) Check(needsTouch bool, now time.Time) error {
	switch old := now.Sub(s.At).Abs() >= Recent; { // Abs, because At is in the future if the clock was set back
	case old && needsTouch:
		return ErrUntouched
	case old:
		return ErrUnsigned
	case s.At.Before(s.From):
		return &YoungError{Key: s.Key, From: s.From}
	case needsTouch && !s.Touched:
		return ErrUntouched
	}
	return nil
}
