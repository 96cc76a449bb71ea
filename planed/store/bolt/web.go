package bolt

import (
	"context"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// Kinds of sessions. CLI login sessions have an empty kind.
const (
	kindLink = "link" // opens a browser session, once
	kindWeb  = "web"
)

// MakeLink stores a one-time link. It replaces the previous link of the same login session.
func (s *Store) MakeLink(ctx context.Context, by machine.By, key string, link secret.Digest, now, expires time.Time) error {
	return s.doAs(ctx, by.Session, func(t *tx) error {
		login := ""
		if !by.Session.IsZero() {
			login = by.Session.Hex()
		}
		var void []secret.Digest
		s.people.mu.RLock()
		for d, r := range s.people.sessions {
			if r.Person == by.Person && r.Kind == kindLink && r.Login == login {
				void = append(void, d)
			}
		}
		s.people.mu.RUnlock()
		rec := sessionRecord{Person: by.Person, Key: key, Kind: kindLink, Login: login, CreatedAt: now.UTC(), ExpiresAt: expires.UTC()}
		if err := s.replaceSessions(t, void, link, rec); err != nil {
			return err
		}
		return t.append(audit.Event{At: now, Actor: by.Actor, Action: "person.web_link", Subject: "person:" + by.Person})
	})
}

// replaceSessions removes some sessions and adds one.
func (s *Store) replaceSessions(t *tx, drop []secret.Digest, add secret.Digest, rec sessionRecord) error {
	for _, d := range drop {
		t.del(bucketSession, []byte(d.Hex()))
	}
	t.inMemory(&s.people.mu, func() {
		for _, d := range drop {
			delete(s.people.sessions, d)
		}
		s.people.sessions[add] = rec
	})
	return t.put(bucketSession, []byte(add.Hex()), mustJSON(rec))
}

// loginEnded reports whether the login session that created r has ended. r is a sign-in link or a browser
// session. Records from an older planed do not name their login session, so the result is false for them.
func loginEnded(t *bbolt.Tx, r sessionRecord) (bool, error) {
	if r.Login == "" {
		return false, nil
	}
	_, ok, err := get[sessionRecord](t, bucketSession, r.Login)
	return !ok, err
}

// session finds a valid session of one kind in memory.
func (s *Store) session(d secret.Digest, kind string, now time.Time) (sessionRecord, personRecord, error) {
	p := &s.people
	p.mu.RLock()
	defer p.mu.RUnlock()
	r, ok := p.sessions[d]
	person, known := p.persons[r.Person]
	if !ok || !known || person.locked() || r.Kind != kind || !now.Before(r.ExpiresAt) {
		return r, person, store.ErrNotFound
	}
	if r.Login != "" {
		from, err := secret.ParseDigest(r.Login)
		if _, ok := p.sessions[from]; err != nil || !ok {
			return r, person, store.ErrNotFound
		}
	}
	return r, person, nil
}

// LinkOwner returns the owner of a link.
func (s *Store) LinkOwner(_ context.Context, link secret.Digest, now time.Time) (string, error) {
	r, _, err := s.session(link, kindLink, now)
	if err != nil {
		return "", err
	}
	return r.Person, nil
}

// Browser returns the owner of a browser session.
func (s *Store) Browser(_ context.Context, session secret.Digest, now time.Time) (store.Principal, error) {
	r, p, err := s.session(session, kindWeb, now)
	if err != nil {
		return store.Principal{}, err
	}
	return store.Principal{Kind: "person", Name: r.Person, Person: r.Person, Role: p.Role, Key: r.Key, ExpiresAt: r.ExpiresAt}, nil
}

// SpendLink uses up a link and opens a browser session.
func (s *Store) SpendLink(ctx context.Context, link, session secret.Digest, now, expires time.Time) (store.Person, error) {
	var out store.Person
	err := s.do(ctx, func(t *tx) error {
		r, ok, err := get[sessionRecord](t.Tx, bucketSession, link.Hex())
		if err != nil {
			return err
		}
		if !ok || r.Kind != kindLink || !now.Before(r.ExpiresAt) {
			return store.ErrNotFound
		}
		p, ok, err := get[personRecord](t.Tx, bucketPerson, r.Person)
		if err != nil {
			return err
		}
		if !ok || p.locked() {
			return store.ErrNotFound
		}
		if r.Login != "" {
			login, ok, err := get[sessionRecord](t.Tx, bucketSession, r.Login)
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
		drop := append(s.people.surplus(func(o sessionRecord) bool { return o.Person == r.Person && o.Kind == kindWeb && o.Login == r.Login }), link)
		rec := sessionRecord{Person: r.Person, Key: r.Key, Kind: kindWeb, Login: r.Login, CreatedAt: now.UTC(), ExpiresAt: expires.UTC()}
		if err := s.replaceSessions(t, drop, session, rec); err != nil {
			return err
		}
		who := "person:" + r.Person
		return t.append(audit.Event{At: now, Actor: who, Action: "person.web_login", Subject: who})
	})
	if err != nil {
		return store.Person{}, err
	}
	return out, nil
}
