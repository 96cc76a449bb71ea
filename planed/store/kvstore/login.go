package kvstore

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

type personRecord struct {
	Role      string    `json:"role"`
	CreatedAt time.Time `json:"created_at"`
	LastLogin time.Time `json:"last_login,omitzero"`
	LockedAt  time.Time `json:"locked_at,omitzero"`
	LockedBy  string    `json:"locked_by,omitempty"`
}

func (r personRecord) isLocked() bool { return !r.LockedAt.IsZero() }

func (r personRecord) toPerson(name string) store.Person {
	return store.Person{Name: name, Role: r.Role, CreatedAt: r.CreatedAt, LastLogin: r.LastLogin, LockedAt: r.LockedAt, LockedBy: r.LockedBy}
}

type sessionRecord struct {
	Person         string `json:"person"`
	KeyFingerprint string `json:"key"` // fingerprint
	Kind           string `json:"kind,omitempty"`
	// ParentLoginDigest is set for sign-in links and browser sessions. It is the digest of the login session that created them.
	ParentLoginDigest  string    `json:"login,omitempty"`
	SecurityKeyTouched bool      `json:"touched,omitempty"` // the person touched a security key to log in
	CreatedAt          time.Time `json:"created_at"`
	ExpiresAt          time.Time `json:"expires_at"`
	// RecentCodes is set only for browser sessions. The latest comes first.
	RecentCodes []enteredCode `json:"codes,omitempty"`
}

type invitationRecord struct {
	Person    string    `json:"person"`
	Role      string    `json:"role"`
	InvitedBy string    `json:"by"`
	ExpiresAt time.Time `json:"expires_at"`
}

// maxSessions limits the login sessions per key, and the browser sessions per login session. Beyond the limit,
// the oldest session ends. A per-person limit would let an attacker with one stolen key evict the sessions of
// the person's other keys.
const maxSessions = 64

// Login opens a session. The key must belong to a person, or there must be an
// invitation.
func (s *Core) Login(ctx context.Context, l store.Login) (store.Person, error) {
	var out store.Person
	err := s.update(ctx, func(t *tx) error {
		var events []audit.Event
		e, err := lookUpLogin(t.Tx, l.Fingerprint, l.Invitation, l.At)
		if err != nil {
			return err
		}

		name, person, key, inv, known, invited := e.personName, e.person, e.key, e.invitation, e.keyKnown, e.invitationValid
		actor := "person:" + name
		event := func(action string, detail map[string]string) {
			events = append(events, audit.Event{At: l.At, Actor: actor, Action: action, Subject: actor, Detail: detail})
		}
		if e.previousKeyOwner != "" {
			gone, err := t.keyTakeoverEvent(e.previousKeyOwner, l)
			if err != nil {
				return err
			}
			gone.Actor = actor
			events = append(events, gone)
		}

		if invited {
			if !e.personExists {
				person = personRecord{Role: inv.Role, CreatedAt: l.At.UTC()}
				event("person.create", map[string]string{"role": inv.Role, "invited_by": inv.InvitedBy})
			} else if wire.Outranks(inv.Role, person.Role) {
				person.Role = inv.Role
				event("person.role", map[string]string{"role": inv.Role, "invited_by": inv.InvitedBy})
			}

			if !known {
				event("person.key_add", map[string]string{"key": l.Fingerprint, "invited_by": inv.InvitedBy})
			}

			// The key can vouch for changes immediately, because the inviter has vouched for it.
			key.VouchesFrom = time.Time{}
		}

		event("person.login", map[string]string{"key": l.Fingerprint})
		events[len(events)-1].IsOwnerLogin = person.Role == wire.RoleOwner
		drop, err := t.sessionsToEvict(name, maxSessions, func(r sessionRecord) bool { return r.Kind == "" && r.KeyFingerprint == l.Fingerprint })
		if err != nil {
			return err
		}

		if !known {
			if gone, ok, err := getRecord[removedKeyRecord](t.Tx, RemovedKeys, l.Fingerprint); err != nil {
				return err
			} else if ok && gone.Person == name && !strings.HasPrefix(inv.InvitedBy, "local:") {
				return store.ErrKeyRemoved
			}

			ownKeys, err := keysOf(t.Tx, name)
			if err != nil {
				return err
			}
			if len(ownKeys) >= store.MaxKeys {
				return store.ErrTooManyKeys
			}
			key = keyRecord{Person: name, PublicKey: l.Key, AddedAt: l.At.UTC()}
		}

		person.LastLogin, key.LastUsed = l.At.UTC(), l.At.UTC()

		t.Put(Persons, []byte(name), mustJSON(person))
		t.Put(Keys, []byte(l.Fingerprint), mustJSON(key))
		if invited {
			t.Delete(Invitations, []byte(l.Invitation.Hex()))
		}
		for _, d := range drop {
			t.Delete(Sessions, []byte(d))
		}
		rec := sessionRecord{Person: name, KeyFingerprint: l.Fingerprint, SecurityKeyTouched: l.SecurityKeyTouched,
			CreatedAt: l.At.UTC(), ExpiresAt: l.ExpiresAt.UTC()}
		t.Put(Sessions, []byte(l.NewSessionDigest.Hex()), mustJSON(rec))
		out = person.toPerson(name)
		if !e.personExists { // a removed person with the same name may have left orders behind
			if _, err := s.cancelWaitingOrdersOf(t, store.PersonChange{By: machine.Requester{AuditActor: actor}, At: l.At, PersonName: name}); err != nil {
				return err
			}
		}
		return t.AppendAudit(events...)
	})
	if err != nil {
		return store.Person{}, err
	}

	return out, nil
}

// loginLookup holds the key, invitation and person that the store found for a login attempt.
type loginLookup struct {
	personName      string
	person          personRecord
	personExists    bool // the person exists
	key             keyRecord
	keyKnown        bool // the key is known
	invitation      invitationRecord
	invitationValid bool // the invitation is valid for this person
	// previousKeyOwner is the name of another person who registered this key but never logged in with it, or "". The
	// login reassigns such a key to the person who is logging in.
	previousKeyOwner string
}

// lookUpLogin finds the person who can log in with this key or invitation. If the login is not allowed, it returns
// store.ErrLoginRefused or a *store.OthersKeyError.
func lookUpLogin(t Reader, fingerprint string, invitation secret.Digest, now time.Time) (e loginLookup, err error) {
	if e.key, e.keyKnown, err = getRecord[keyRecord](t, Keys, fingerprint); err != nil {
		return e, err
	}
	if e.invitation, e.invitationValid, err = getRecord[invitationRecord](t, Invitations, invitation.Hex()); err != nil {
		return e, err
	}

	e.invitationValid = e.invitationValid && now.Before(e.invitation.ExpiresAt)
	if e.keyKnown && e.invitationValid && e.invitation.Person != e.key.Person {
		// Registering a public key does not prove ownership, but logging in with it does. The invited person
		// therefore takes over the key, unless its current owner has logged in with it.
		if !e.key.LastUsed.IsZero() {
			e.personName = e.key.Person
			return e, &store.OthersKeyError{Key: fingerprint, KeyOwner: e.key.Person, InvitedPerson: e.invitation.Person}
		}
		e.previousKeyOwner, e.key, e.keyKnown = e.key.Person, keyRecord{}, false
	}

	// A known key can log in without an invitation. A valid invitation is still used up, because it may grant a
	// higher role.
	switch {
	case e.keyKnown:
		e.personName = e.key.Person
	case e.invitationValid:
		e.personName = e.invitation.Person
	default:
		return e, store.ErrLoginRefused
	}

	if e.person, e.personExists, err = getRecord[personRecord](t, Persons, e.personName); err != nil {
		return e, err
	}
	isStranger := !e.personExists && !e.invitationValid
	if e.person.isLocked() || isStranger {
		return e, store.ErrLoginRefused
	}
	if e.person.Role != wire.RoleLimited || e.invitationValid {
		return e, nil
	}

	limit, found, err := getRecord[keyLimitRecord](t, KeyLimits, fingerprint)
	if err != nil {
		return e, err
	}
	if !found || limit.isExpired(now) {
		return e, store.ErrLoginRefused
	}

	return e, err
}

// keyTakeoverEvent returns the audit event for taking a key away from a person who never logged in with it. It returns an
// error if that would leave no owner able to log in. The caller reassigns the key.
func (t *tx) keyTakeoverEvent(from string, l store.Login) (audit.Event, error) {
	p, _, err := getRecord[personRecord](t.Tx, Persons, from)
	if err == nil && p.Role == wire.RoleOwner && !p.isLocked() {
		err = t.checkOwnerRemains("", l.Fingerprint)
	}
	return audit.Event{
		At:      l.At,
		Action:  "person.key_remove",
		Subject: "person:" + from,
		Detail:  map[string]string{"key": l.Fingerprint, "because": "person.login"},
	}, err
}

// PersonForLogin implements store.Principals.
func (s *Core) PersonForLogin(ctx context.Context, fingerprint string, invitation secret.Digest, now time.Time) (person string, err error) {
	err = s.backend.View(ctx, func(t Reader) error {
		e, err := lookUpLogin(t, fingerprint, invitation, now)
		if errors.As(err, new(*store.OthersKeyError)) {
			err = nil // the key is known, so let the login proceed; Login will return this error
		}
		person = e.personName
		return err
	})
	return person, err
}

// Logout ends a session.
func (s *Core) Logout(ctx context.Context, session secret.Digest, now time.Time) error {
	return s.update(ctx, func(t *tx) error {
		r, ok, err := getRecord[sessionRecord](t.Tx, Sessions, session.Hex())
		if err != nil {
			return err
		}
		if !ok {
			return store.ErrNotFound
		}
		t.Delete(Sessions, []byte(session.Hex()))
		who := "person:" + r.Person
		return t.AppendAudit(audit.Event{At: now, Actor: who, Action: "person.logout", Subject: who})
	})
}

// Invite stores an invitation and voids a previous one for the same person.
func (s *Core) Invite(ctx context.Context, i store.Invitation) error {
	return s.updateIfSessionValid(ctx, i.InviterSession, func(t *tx) error {
		if err := t.checkKeyMayVouch(i.InviterSession, i.Proof, i.At); err != nil {
			return err
		}

		if i.LockOutOtherOwners {
			if err := s.lockOwnersResetInvitee(t, i); err != nil {
				return err
			}
		}

		if p, _, err := getRecord[personRecord](t.Tx, Persons, i.InvitedPerson); err != nil {
			return err
		} else if p.isLocked() {
			return store.ErrLocked
		}

		err := deleteWhere(t, Invitations, func(r invitationRecord) bool {
			return r.Person == i.InvitedPerson || !i.At.Before(r.ExpiresAt)
		})
		if err != nil {
			return err
		}

		rec := invitationRecord{Person: i.InvitedPerson, Role: i.Role, InvitedBy: i.InvitedBy, ExpiresAt: i.ExpiresAt.UTC()}
		t.Put(Invitations, []byte(i.Digest.Hex()), mustJSON(rec))
		return t.appendAuditWithSigner(i.Proof, audit.Event{At: i.At, Actor: i.InvitedBy, Action: "person.invite", Subject: "person:" + i.InvitedPerson,
			Detail: map[string]string{"role": i.Role, "expires": wire.Time{Time: i.ExpiresAt}.String()}})
	})
}

// sessionsToEvict returns the sessions to evict so that a new one fits within the limit. Of the person's sessions that
// match the predicate, it picks the oldest.
func (t *tx) sessionsToEvict(person string, limit int, is func(sessionRecord) bool) ([]string, error) {
	created := map[string]time.Time{}
	err := eachRecordContaining(t.Tx, Sessions, mustJSON(person), func(k string, r sessionRecord) error {
		if r.Person == person && is(r) {
			created[k] = r.CreatedAt
		}
		return nil
	})
	all := slices.SortedFunc(maps.Keys(created), func(a, b string) int { return created[a].Compare(created[b]) })
	return all[:max(0, len(all)-limit+1)], err
}

// Principal returns the owner of a session or token.
func (s *Core) Principal(ctx context.Context, d secret.Digest, now time.Time) (store.Principal, error) {
	return viewWithResult(ctx, s, func(t Reader) (store.Principal, error) {
		if who, err := sessionPrincipal(t, d, "", now); !errors.Is(err, store.ErrNotFound) {
			return who, err
		}
		return s.authenticateToken(t, d, now)
	})
}

// CheckAuthRecordsReadable returns an error if the record of a person, session or token is unreadable.
func CheckAuthRecordsReadable(t Reader) error {
	return cmp.Or(eachRecord(t, Persons, func(string, personRecord) error { return nil }),
		eachRecord(t, Sessions, func(string, sessionRecord) error { return nil }),
		eachRecord(t, Tokens, func(string, tokenRecord) error { return nil }))
}
