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

func (r personRecord) person(name string) store.Person {
	return store.Person{Name: name, Role: r.Role, CreatedAt: r.CreatedAt, LastLogin: r.LastLogin, LockedAt: r.LockedAt, LockedBy: r.LockedBy}
}

type sessionRecord struct {
	Person string `json:"person"`
	Key    string `json:"key"` // fingerprint
	Kind   string `json:"kind,omitempty"`
	// Login is set for sign-in links and browser sessions. It is the digest of the login session that created them.
	Login     string    `json:"login,omitempty"`
	Touched   bool      `json:"touched,omitempty"` // the person touched a security key to log in
	CreatedAt time.Time `json:"created_at"`
	ExpiresAt time.Time `json:"expires_at"`
}

type invitationRecord struct {
	Person    string    `json:"person"`
	Role      string    `json:"role"`
	By        string    `json:"by"`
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

		name, person, key, inv, known, invited := e.name, e.person, e.key, e.invitation, e.keyKnown, e.invited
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
				event("person.create", map[string]string{"role": inv.Role, "invited_by": inv.By})
			} else if wire.Outranks(inv.Role, person.Role) {
				person.Role = inv.Role
				event("person.role", map[string]string{"role": inv.Role, "invited_by": inv.By})
			}

			if !known {
				event("person.key_add", map[string]string{"key": l.Fingerprint, "invited_by": inv.By})
			}

			// The key can vouch for changes immediately, because the inviter has vouched for it.
			key.VouchesAt = time.Time{}
		}

		event("person.login", map[string]string{"key": l.Fingerprint})
		drop, err := t.sessionsToEvict(name, maxSessions, func(r sessionRecord) bool { return r.Kind == "" && r.Key == l.Fingerprint })
		if err != nil {
			return err
		}

		if !known {
			if gone, ok, err := get[removedKeyRecord](t.Tx, RemovedKeys, l.Fingerprint); err != nil {
				return err
			} else if ok && gone.Person == name && !strings.HasPrefix(inv.By, "local:") {
				return store.ErrKeyRemoved
			}

			ownKeys, err := keysOf(t.Tx, name)
			if err != nil {
				return err
			}
			if len(ownKeys) >= store.MaxKeys {
				return store.ErrTooManyKeys
			}
			key = keyRecord{Person: name, Key: l.Key, AddedAt: l.At.UTC()}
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
		rec := sessionRecord{Person: name, Key: l.Fingerprint, Touched: l.Touched, CreatedAt: l.At.UTC(), ExpiresAt: l.ExpiresAt.UTC()}
		t.Put(Sessions, []byte(l.Session.Hex()), mustJSON(rec))
		out = person.person(name)
		if !e.personExists { // a removed person with the same name may have left orders behind
			if _, err := s.cancelLeftoverOrders(t, store.PersonChange{By: machine.Requester{Actor: actor}, At: l.At, Name: name}); err != nil {
				return err
			}
		}
		return t.Append(events...)
	})
	if err != nil {
		return store.Person{}, err
	}

	return out, nil
}

// loginLookup holds the key, invitation and person that the store found for a login attempt.
type loginLookup struct {
	name         string
	person       personRecord
	personExists bool // the person exists
	key          keyRecord
	keyKnown     bool // the key is known
	invitation   invitationRecord
	invited      bool // the invitation is valid for this person
	// previousKeyOwner is the name of another person who registered this key but never logged in with it, or "". The
	// login reassigns such a key to the person who is logging in.
	previousKeyOwner string
}

// lookUpLogin finds the person who can log in with this key or invitation. If the login is not allowed, it returns
// store.ErrLoginRefused or a *store.OthersKeyError.
func lookUpLogin(t Reader, fingerprint string, invitation secret.Digest, now time.Time) (e loginLookup, err error) {
	if e.key, e.keyKnown, err = get[keyRecord](t, Keys, fingerprint); err != nil {
		return e, err
	}
	if e.invitation, e.invited, err = get[invitationRecord](t, Invitations, invitation.Hex()); err != nil {
		return e, err
	}

	e.invited = e.invited && now.Before(e.invitation.ExpiresAt)
	if e.keyKnown && e.invited && e.invitation.Person != e.key.Person {
		// Registering a public key does not prove ownership, but logging in with it does. The invited person
		// therefore takes over the key, unless its current owner has logged in with it.
		if !e.key.LastUsed.IsZero() {
			e.name = e.key.Person
			return e, &store.OthersKeyError{Key: fingerprint, Owner: e.key.Person, Invited: e.invitation.Person}
		}
		e.previousKeyOwner, e.key, e.keyKnown = e.key.Person, keyRecord{}, false
	}

	// A known key can log in without an invitation. A valid invitation is still used up, because it may grant a
	// higher role.
	switch {
	case e.keyKnown:
		e.name = e.key.Person
	case e.invited:
		e.name = e.invitation.Person
	default:
		return e, store.ErrLoginRefused
	}

	if e.person, e.personExists, err = get[personRecord](t, Persons, e.name); err != nil {
		return e, err
	}
	if e.person.isLocked() || (!e.personExists && !e.invited) {
		return e, store.ErrLoginRefused
	}
	if e.person.Role != wire.RoleLimited || e.invited {
		return e, nil
	}

	limit, found, err := get[limitRecord](t, KeyLimits, fingerprint)
	if err == nil && (!found || limit.isExpired(now)) {
		return e, store.ErrLoginRefused
	}

	return e, err
}

// keyTakeoverEvent returns the audit event for taking a key away from a person who never logged in with it. It returns an
// error if that would leave no owner able to log in. The caller reassigns the key.
func (t *tx) keyTakeoverEvent(from string, l store.Login) (audit.Event, error) {
	p, _, err := get[personRecord](t.Tx, Persons, from)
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

// MayLogin implements store.Principals.
func (s *Core) MayLogin(ctx context.Context, fingerprint string, invitation secret.Digest, now time.Time) (person string, err error) {
	err = s.backend.View(ctx, func(t Reader) error {
		e, err := lookUpLogin(t, fingerprint, invitation, now)
		if errors.As(err, new(*store.OthersKeyError)) {
			err = nil // the key is known, so let the login proceed; Login will return this error
		}
		person = e.name
		return err
	})
	return person, err
}

// Logout ends a session.
func (s *Core) Logout(ctx context.Context, session secret.Digest, now time.Time) error {
	return s.update(ctx, func(t *tx) error {
		r, ok, err := get[sessionRecord](t.Tx, Sessions, session.Hex())
		if err != nil {
			return err
		}
		if !ok {
			return store.ErrNotFound
		}
		t.Delete(Sessions, []byte(session.Hex()))
		who := "person:" + r.Person
		return t.Append(audit.Event{At: now, Actor: who, Action: "person.logout", Subject: who})
	})
}

// Invite stores an invitation and voids a previous one for the same person.
func (s *Core) Invite(ctx context.Context, i store.Invitation) error {
	return s.updateAs(ctx, i.Session, func(t *tx) error {
		if err := t.checkVouched(i.Session, i.Proof, i.At); err != nil {
			return err
		}

		if i.LockOutOthers {
			if err := s.lockOtherOwners(t, i); err != nil {
				return err
			}
		}

		if p, _, err := get[personRecord](t.Tx, Persons, i.Person); err != nil {
			return err
		} else if p.isLocked() {
			return store.ErrLocked
		}

		err := deleteWhere(t, Invitations, func(r invitationRecord) bool {
			return r.Person == i.Person || !i.At.Before(r.ExpiresAt)
		})
		if err != nil {
			return err
		}

		rec := invitationRecord{Person: i.Person, Role: i.Role, By: i.Actor, ExpiresAt: i.ExpiresAt.UTC()}
		t.Put(Invitations, []byte(i.Digest.Hex()), mustJSON(rec))
		return t.appendSigned(i.Proof, audit.Event{At: i.At, Actor: i.Actor, Action: "person.invite", Subject: "person:" + i.Person,
			Detail: map[string]string{"role": i.Role, "expires": wire.Time{Time: i.ExpiresAt}.String()}})
	})
}

// sessionsToEvict returns the sessions to evict so that a new one fits within the limit. Of the person's sessions that
// match the predicate, it picks the oldest.
func (t *tx) sessionsToEvict(person string, limit int, is func(sessionRecord) bool) ([]string, error) {
	created := map[string]time.Time{}
	err := eachContaining(t.Tx, Sessions, mustJSON(person), func(k string, r sessionRecord) error {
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
	return view(ctx, s, func(t Reader) (store.Principal, error) {
		if who, err := sessionOwner(t, d, "", now); !errors.Is(err, store.ErrNotFound) {
			return who, err
		}
		return s.tokenOwner(t, d, now)
	})
}

// CheckPeople returns an error if the record of a person, session or token is unreadable.
func CheckPeople(t Reader) error {
	return cmp.Or(each(t, Persons, func(string, personRecord) error { return nil }),
		each(t, Sessions, func(string, sessionRecord) error { return nil }),
		each(t, Tokens, func(string, tokenRecord) error { return nil }))
}
