// Package vouch decides whether an SSH key vouches for a change of rights.
//
// # The invariant
//
// A login session lasts twelve hours, and its token is in a file that can be stolen. A session must
// not be able to create a right that outlives the session or is stronger than it. These changes
// therefore need a signature by a key of the person who makes them:
//
//   - adding and removing keys, and inviting, locking, unlocking and removing persons
//   - creating and deleting automation tokens
//   - transferring a machine
//
// The signature covers the change itself. A login's signature is also accepted for ten minutes, because
// released versions of fleet sign only logins.
//
// Other changes need only the session:
//
//   - Admitting and approving machines gives nobody access to an existing machine. An
//     operator who wants stricter checks can use planed serve --require-touch.
//   - Renaming, labeling, rotating and deleting machines give nobody a right.
//   - A browser session can only approve and deny machines. It ends with the login session
//     that opened it.
//
// # New keys
//
// A key that was added to an existing person can log in at once, but vouches for nothing in its
// first hour. A thief who adds a key of their own therefore cannot use it at once to remove the
// others, and the person has time to notice. Keys from an invitation vouch at once,
// because an owner, or the host of the plane, vouched for them.
//
// # Where this could break
//
// A key could be removed between the check and the change. A store therefore decides in
// the transaction that makes the change (machine.By carries the Proof).
//
// The package must not know HTTP, stores or signatures.
package vouch

import (
	"errors"
	"time"
)

const (
	// Recent is how long after a login its signature also authorizes changes.
	Recent = 10 * time.Minute
	// Youth is how long a key added to an existing person must wait before it can vouch.
	Youth = time.Hour
)

var (
	// ErrUnsigned is the error for a change without a recent signature.
	ErrUnsigned = errors.New("this change needs a signature by your SSH key, or a login within the last ten minutes")
	// ErrUntouched is returned if the plane requires a recent signature made by touching a security key,
	// and there is none.
	ErrUntouched = errors.New("this change needs a touch of your security key, unless you touched it to log in within the last ten minutes")
)

// YoungError is the error for a signature by a key that does not vouch yet.
type YoungError struct {
	Key  string    // fingerprint
	From time.Time // when the key begins to vouch
}

func (e *YoungError) Error() string {
	return "the key " + e.Key + " was added less than an hour ago; it can log in, but it can sign changes only from " + e.From.UTC().Format(time.RFC3339)
}

// Proof is what a request proves in addition to its session. The zero value proves
// nothing.
type Proof struct {
	Key        string // fingerprint of the key that signed the request, or ""
	Touched    bool   // the request was signed with a security key, which was touched
	NeedsTouch bool   // the plane requires a touch
}

// Signature is one signature by a key of the person.
type Signature struct {
	Key     string    // fingerprint
	From    time.Time // when the key begins to vouch; zero if it vouched from the start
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
