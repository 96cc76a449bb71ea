// Package enroll contains the rules for machines that wait for a user's approval, and limits how
// often a user can try to guess a machine's code. The functions are pure: they do no I/O and read no
// clock. A store keeps the table of waiting machines.
//
// # What a code allows
//
// A code has 40 random bits and is valid for ten minutes. It only serves to find a
// request. Someone who has the code and a login session can see what the machine
// reports about itself, and can admit it. To collect an approval, the machine needs
// the poll secret, which has 256 random bits and is never shown. Only users with
// an account can therefore gain anything by guessing codes: they could admit someone else's waiting
// machine as their own. Without a login session, no code can be tried.
//
// At most MaxPending requests wait, and a user can enter at most MaxWrongCodes wrong codes per hour.
// The count is read and written in the transaction that looks up the code. Parallel requests, a
// restart of the plane, another session or another replica therefore allow no additional guesses. A
// user over the limit gets the same answer for every code. So the probability that an attacker
// with one account finds any machine within an hour, while the table is full, is at most
//
//	MaxWrongCodes × MaxPending ÷ 2^40 = 20 × 4096 ÷ 2^40 ≈ 7.5 × 10⁻⁸
//
// or one in 13 million. If one machine is waiting, it is one in 55 billion.
// TestGuessedCodesPerHourMatchPackageComment compares this number with the limiter.
//
// # A full table
//
// A machine needs no credential to ask for approval, so anyone can fill the table. If it is
// full, a new request displaces requests from the networks that have sent the most (see Table.Add).
//
//   - If N networks flood the table, each keeps about MaxPending ÷ N requests. To remove the
//     request of a machine that is alone in its network, an attacker needs thousands of networks.
//   - An attacker can also share the network of a machine. The machine polls every PollInterval. Its
//     request is removed only if thousands of other requests arrive from that network between two of
//     its polls. The attacker therefore needs about 750 requests per second.
//   - A request that a user has viewed is not evicted before it expires, so it cannot disappear during
//     approval. Viewing a request requires its code, so an attacker cannot protect many requests in this way.
//
// The table is the only thing that unauthenticated callers can fill. A store limits how often it writes the table, and
// no request waits for the disk.
//
// # Copies of an image
//
// A copy of a disk image has no code. It sends its request again every PollInterval, for as long as it takes, and the table
// keeps the request for ImageRequestLifetime. An eviction or a restart of the plane therefore hides the machine only until its next
// request. A user approves it by admitting its credential, so the approval waits in the machine's record, and does not expire.
// The copy then rotates that credential. A second device with the same keys is told that they are taken.
//
// # Machines that a restore has forgotten
//
// Such a machine repeats a wire.Readmission (R57). Anybody can send one, even without the gate token, so a store keeps these
// requests in a second Table, where they evict only each other. Only an identical request replaces one there, because the plane
// cannot verify signatures: a copy of the disk could otherwise erase the original's request, and ask alone.
//
// # What the answer to a code reveals
//
// A request that was approved, denied or replaced, or that expired, is no longer in
// the table. All these codes are therefore handled like an unknown code, and the
// answer does not reveal the difference.
//
// The package must not depend on HTTP or stores.
package enroll

import (
	"crypto/rand"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
)

// Limits on pending enrollment requests and on wrong approval codes.
const (
	RequestLifetime      = 10 * time.Minute
	MaxPending           = 4096
	PendingAfterEviction = MaxPending - MaxPending/16 // how many requests remain after an eviction
	MaxWrongCodes        = 20                         // how many wrong codes one person can enter within GuessWindow
	GuessWindow          = time.Hour
	// PollInterval is the time between two polls of a waiting machine.
	PollInterval = 5 * time.Second
	// ImageRequestLifetime is how long a copy of an image counts as waiting after its last request.
	ImageRequestLifetime = 2 * time.Minute
	// CodeBits is the number of random bits in a code.
	CodeBits = 5 * wire.CodeLength
)

// NewCode returns a new code in the form that wire.NormalizeEnrollCode returns.
func NewCode() string {
	var b [wire.CodeLength]byte
	rand.Read(b[:]) // rand.Read never returns an error
	for i, c := range b {
		b[i] = wire.CodeAlphabet[c%32] // 256 is a multiple of 32, so all characters are equally likely
	}
	return string(b[:])
}

// DigestCode normalizes a code with wire.NormalizeEnrollCode. It returns the digest under which the store keeps the
// code, and the normalized code. If the input cannot be a code, ok is false, and the digest matches no
// code. The caller looks up this digest too, so that a malformed code is counted and answered like a
// wrong one.
func DigestCode(typed string) (d secret.Digest, normal string, ok bool) {
	normal, ok = wire.NormalizeEnrollCode(typed)
	if !ok {
		return secret.FromString("no code: " + typed).Digest(), "", false
	}
	return secret.FromString(normal).Digest(), normal, true
}

// Request is a machine's pending request to join the fleet.
type Request struct {
	InstallationDigest secret.Digest
	CredentialDigest   secret.Digest
	PollSecretDigest   secret.Digest
	Report             wire.EnrollReport
	SealedAudienceKey  []byte // opaque to the plane; nil if the machine shows no long code
	SealedImageRequest []byte // opaque to the plane; nil unless the machine is a copy of an image
	// Readmission is set if the machine asks for its former ID. InstallationDigest then only identifies the request.
	Readmission *wire.Readmission
	RequestedAt time.Time
	ExpiresAt   time.Time
	// SourceNetwork identifies the network of the request. It is a keyed digest that only
	// shows whether two requests come from the same network. It is kept in memory
	// only (R18).
	SourceNetwork NetworkDigest
}

// NetworkDigest is a keyed digest of a network prefix. Zero means unknown.
type NetworkDigest [16]byte

// IsUnexpired reports whether the request has not expired yet.
func (r *Request) IsUnexpired(now time.Time) bool { return now.Before(r.ExpiresAt) }

// SanitizeReport sanitizes a machine's description of itself for storage and display. It limits the length and
// removes control characters and network addresses (R14, R18).
func SanitizeReport(r wire.EnrollReport) wire.EnrollReport {
	for _, s := range []*string{&r.Host, &r.Account, &r.OS, &r.Arch, &r.Version, &r.Scope, &r.ServiceManager} {
		*s = machine.SanitizeShortText(*s)
	}
	if r.Scope != "user" && r.Scope != "system" {
		r.Scope = ""
	}
	if wire.CheckName(r.ServiceManager) != nil {
		r.ServiceManager = ""
	}
	return r
}

// WrongGuesses are the times at which one person entered wrong codes within the last
// GuessWindow, oldest first.
type WrongGuesses []time.Time

// BlockedFor returns how long the person must wait before entering the next code. Zero means that
// the person can enter it now.
func (g WrongGuesses) BlockedFor(now time.Time) time.Duration {
	g = g.recent(now)
	if len(g) < MaxWrongCodes {
		return 0
	}
	return g[len(g)-MaxWrongCodes].Add(GuessWindow).Sub(now)
}

// Add returns a copy of g with one more wrong guess added.
func (g WrongGuesses) Add(now time.Time) WrongGuesses {
	return append(g.recent(now), now)
}

// recent drops guesses older than GuessWindow. It keeps guesses from the future, which
// exist after the clock was set back.
func (g WrongGuesses) recent(now time.Time) WrongGuesses {
	for len(g) > 0 && now.Sub(g[0]) >= GuessWindow {
		g = g[1:]
	}
	return g[:len(g):len(g)]
}
