package kvstore

import (
	"cmp"
	"context"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// Kinds of sessions. CLI login sessions have an empty kind.
const (
	kindLink = "link" // a one-time link that opens a browser session
	kindWeb  = "web"
)

// CreateLink stores a one-time link. It replaces the previous link of the same login session.
func (s *Core) CreateLink(ctx context.Context, by machine.Requester, key string, link secret.Digest, now, expires time.Time) error {
	return s.updateAs(ctx, by.Session, func(t *tx) error {
		login := ""
		if !by.Session.IsZero() {
			login = by.Session.Hex()
		}

		void, err := t.sessionsToEvict(by.Person, 1, func(r sessionRecord) bool { return r.Kind == kindLink && r.Login == login })
		if err != nil {
			return err
		}

		rec := sessionRecord{Person: by.Person, Key: key, Kind: kindLink, Login: login, CreatedAt: now.UTC(), ExpiresAt: expires.UTC()}
		if err := s.replaceSessions(t, void, link, rec); err != nil {
			return err
		}

		return t.Append(audit.Event{At: now, Actor: by.Actor, Action: "person.web_link", Subject: "person:" + by.Person})
	})
}

// replaceSessions deletes the sessions listed in "drop" and stores rec under the digest "add".
func (s *Core) replaceSessions(t *tx, drop []string, add secret.Digest, rec sessionRecord) error {
	for _, d := range drop {
		t.Delete(Sessions, []byte(d))
	}
	return t.Put(Sessions, []byte(add.Hex()), mustJSON(rec))
}

// loginEnded reports whether the login session that created r has ended. r is a sign-in link or a browser
// session. Records from an older planed do not name their login session, so the result is false for them.
func loginEnded(t Reader, r sessionRecord) (bool, error) {
	if r.Login == "" {
		return false, nil
	}
	_, ok, err := get[sessionRecord](t, Sessions, r.Login)
	return !ok, err
}

// sessionOwner returns the owner of a valid session of one kind, or ErrNotFound.
func sessionOwner(t Reader, d secret.Digest, kind string, now time.Time) (store.Principal, error) {
	r, ok, err := get[sessionRecord](t, Sessions, d.Hex())
	if !ok || r.Kind != kind || !now.Before(r.ExpiresAt) {
		return store.Principal{}, cmp.Or(err, store.ErrNotFound)
	}

	p, ok, err := get[personRecord](t, Persons, r.Person)
	if !ok || p.isLocked() {
		return store.Principal{}, cmp.Or(err, store.ErrNotFound)
	}

	if ended, err := loginEnded(t, r); ended {
		return store.Principal{}, cmp.Or(err, store.ErrNotFound)
	}

	return withLimits(t, store.Principal{Kind: "person", Name: r.Person, Person: r.Person, Role: p.Role, Key: r.Key, ExpiresAt: r.ExpiresAt}, now)
}

// LinkOwner returns the name of the person who created a sign-in link.
func (s *Core) LinkOwner(ctx context.Context, link secret.Digest, now time.Time) (string, error) {
	who, err := view(ctx, s, func(t Reader) (store.Principal, error) { return sessionOwner(t, link, kindLink, now) })
	return who.Person, err
}

// BrowserPrincipal returns the owner of a browser session.
func (s *Core) BrowserPrincipal(ctx context.Context, session secret.Digest, now time.Time) (store.Principal, error) {
	return view(ctx, s, func(t Reader) (store.Principal, error) { return sessionOwner(t, session, kindWeb, now) })
}

// RedeemLink uses up a link and opens a browser session.
func (s *Core) RedeemLink(ctx context.Context, link, session secret.Digest, now, expires time.Time) (store.Person, error) {
	var out store.Person
	err := s.update(ctx, func(t *tx) error {
		r, ok, err := get[sessionRecord](t.Tx, Sessions, link.Hex())
		if err != nil {
			return err
		}
		if !ok || r.Kind != kindLink || !now.Before(r.ExpiresAt) {
			return store.ErrNotFound
		}

		p, ok, err := get[personRecord](t.Tx, Persons, r.Person)
		if err != nil {
			return err
		}
		if !ok || p.isLocked() {
			return store.ErrNotFound
		}

		if r.Login != "" {
			login, ok, err := get[sessionRecord](t.Tx, Sessions, r.Login)
			if err != nil {
				return err
			}
			if !ok || !now.Before(login.ExpiresAt) {
				return store.ErrNotFound
			}
			if login.ExpiresAt.Before(expires) {
				expires = login.ExpiresAt
			}
		}

		out = p.person(r.Person)
		drop, err := t.sessionsToEvict(r.Person, maxSessions, func(o sessionRecord) bool { return o.Kind == kindWeb && o.Login == r.Login })
		if err != nil {
			return err
		}

		drop = append(drop, link.Hex())
		rec := sessionRecord{Person: r.Person, Key: r.Key, Kind: kindWeb, Login: r.Login, CreatedAt: now.UTC(), ExpiresAt: expires.UTC()}
		if err := s.replaceSessions(t, drop, session, rec); err != nil {
			return err
		}

		who := "person:" + r.Person
		return t.Append(audit.Event{At: now, Actor: who, Action: "person.web_login", Subject: who})
	})
	if err != nil {
		return store.Person{}, err
	}

	return out, nil
}
