package store

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
)

// Errors returned when changing a person.
var (
	// ErrLastOwner is the error for a change that would leave no owner who can log in. Recovering from such a
	// change would require access to the plane's host.
	ErrLastOwner = errors.New("the plane would have no owner who can log in")
	// ErrOwnsMachines is the error for removing a person who owns machines. If the removal were allowed, the machines
	// would belong to the next person who gets the same name.
	ErrOwnsMachines = errors.New("the user still owns machines")
	// ErrNoPerson is the error for a person who does not exist.
	ErrNoPerson = errors.New("no such user")
	// ErrLocked is the error for inviting a locked person, or for transferring a machine to them.
	ErrLocked = errors.New("the user is locked")
	// ErrKeyTaken is the error for adding a key that belongs to another person.
	ErrKeyTaken = errors.New("the key already belongs to another user")
	// ErrTooManyKeys is the error for adding a key to a person who has MaxKeys
	// keys.
	ErrTooManyKeys = errors.New("a user can have at most 32 keys")
	// ErrTooManyTokens is the error for creating a token for a person who has MaxTokens tokens.
	ErrTooManyTokens = errors.New("a user can have at most 1000 automation tokens")
	// ErrKeyRemoved is the error for accepting an invitation with a key that was removed from the invited
	// person, for example after a theft. Invitations created on the plane's host are exempt, so that an
	// administrator can restore a key that an attacker removed.
	ErrKeyRemoved = errors.New("cannot add the key with this invitation: the key was previously removed from the user")
	// ErrSessionEnded is the error for a change whose session or token ended while
	// the request was running.
	ErrSessionEnded = errors.New("the login session is no longer valid")
)

// OthersKeyError is the error for using an invitation with a key that another person already uses.
type OthersKeyError struct {
	Key           string // fingerprint
	KeyOwner      string // the person who uses the key
	InvitedPerson string // the person whom the invitation is for
}

func (e *OthersKeyError) Error() string {
	return "the invitation is for " + e.InvitedPerson + ", but this key belongs to " + e.KeyOwner
}

// NoKeyError is the error for a fingerprint that matches none of the person's keys.
type NoKeyError struct{ Key string }

func (e *NoKeyError) Error() string { return e.Key + " is not one of this user's keys" }

// MaxKeys is the maximum number of keys per person.
const MaxKeys = 32

// MaxTokens is the maximum number of tokens per person, including those that expired within the last 30 days.
// The store reads all tokens whenever it changes a token or a person, so the limit is low.
const MaxTokens = 1000

// Key is one SSH key of a person.
type Key struct {
	Fingerprint    string
	Key            string // authorized_keys form, without comment
	AddedAt        time.Time
	LastLoginAt    time.Time // when a person last logged in with the key
	CanAuthorizeAt time.Time // when the key can first vouch for changes (see package rightschange); zero means at once
	// AddedByKeys has the fingerprints of the keys that have added this one, also indirectly. Only a PersonInfo has it.
	AddedByKeys []string
}

// PersonInfo is everything that the store keeps about a person.
type PersonInfo struct {
	Person
	Keys         []Key    // sorted by fingerprint
	SessionCount int      // number of valid sessions
	TokenNames   []string // names, sorted
}

// PendingInvitation describes an invitation that has not been accepted yet.
type PendingInvitation struct {
	Person    string
	Role      string
	By        string
	ExpiresAt time.Time
}

// PersonChange is an owner's change to a person, or a person's change to their own
// keys. Exactly one of Lock, Unlock, Remove, Role, AddKey and RemoveKey is set.
type PersonChange struct {
	By         machine.Requester
	At         time.Time
	PersonName string

	Lock             bool
	Unlock           bool
	RevokeAddedSince time.Time // for Unlock: if set, also remove the keys and tokens added since this time
	KeepKeys         []string  // for Unlock: fingerprints of keys to exempt from that removal
	Remove           bool
	Role             string // the new role
	AddKey           *Key
	RemoveKey        string // a fingerprint
	// AccessKeys goes with Role, and has the keys of a wire.AccessRequest.
	AccessKeys []AccessKey
}

// AccessKey is a wire.AccessKey that the plane has parsed.
type AccessKey struct {
	Fingerprint, Key string
	Until            time.Time
	ViewOnly         bool
	PublishScope     machine.PublishScope
}

// PersonChangeResult reports what a PersonChange revoked or cancelled.
type PersonChangeResult struct {
	EndedSessions     int      // number of sessions that ended
	RevokedTokens     []string // names of tokens that ended
	VoidedInvitations int      // number of voided invitations to or from the person
	RevokedKeys       []string // fingerprints of the keys removed because of PersonChange.RevokeAddedSince
	CancelledOrders   int      // number of cancelled orders
	// DistrustedKeys lists the fingerprints of keys that machines should no longer trust: all of the person's keys
	// if the person was locked or removed, and otherwise only the removed keys.
	DistrustedKeys []string
}

// Persons is the part of a store that handles persons.
type Persons interface {
	// Persons returns all persons, sorted by name, and the open invitations.
	Persons(ctx context.Context, now time.Time) ([]PersonInfo, []PendingInvitation, error)
	// KeyOwner returns the person who owns the key with this fingerprint, and the
	// key. The error is ErrNotFound for an unknown key and for the key of a locked
	// person.
	KeyOwner(ctx context.Context, fingerprint string) (string, Key, error)
	// ChangePerson applies a change. It changes nothing if it returns ErrNoPerson, machine.ErrNotYours, an
	// error from package rightschange or one of the errors above.
	ChangePerson(ctx context.Context, c PersonChange) (PersonChangeResult, error)
}

// AsRequester returns the principal as the author of a change. The session is the digest of its login session or token.
func (p Principal) AsRequester(session secret.Digest) machine.Requester {
	return machine.Requester{
		AuditActor: p.Kind + ":" + p.Name, Person: p.Person, SessionDigest: session,
		HasOwnerRole: p.Role == wire.RoleOwner, IsOperator: p.Role == wire.RoleOperator, IsLimited: p.Role == wire.RoleLimited, PublishScope: p.PublishScope,
	}
}

// AsReadRequester is like AsRequester, for a request that changes nothing. A limited person reads the states of all orders,
// as an operator does.
func (p Principal) AsReadRequester(session secret.Digest) machine.Requester {
	by := p.AsRequester(session)
	by.IsOperator = by.IsOperator || by.IsLimited
	return by
}
