package kvstore

import (
	"context"
	"slices"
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

// CreateSignInLink stores a one-time link. It replaces the previous link of the same login session.
func (s *Core) CreateSignInLink(ctx context.Context, by machine.Requester, key string, link secret.Digest, now, expires time.Time) error {
	return s.updateIfSessionValid(ctx, by.SessionDigest, func(t *tx) error {
		login := ""
		if !by.SessionDigest.IsZero() {
			login = by.SessionDigest.Hex()
		}

		void, err := t.sessionsToEvict(by.Person, 1, func(r sessionRecord) bool { return r.Kind == kindLink && r.ParentLoginDigest == login })
		if err != nil {
			return err
		}

		rec := sessionRecord{Person: by.Person, KeyFingerprint: key, Kind: kindLink, ParentLoginDigest: login, CreatedAt: now.UTC(), ExpiresAt: expires.UTC()}
		if err := s.replaceSessions(t, void, link, rec); err != nil {
			return err
		}

		return t.AppendAudit(audit.Event{At: now, Actor: by.AuditActor, Action: "person.web_link", Subject: "person:" + by.Person})
	})
}

// replaceSessions deletes the sessions listed in "drop" and stores rec under the digest "add".
func (s *Core) replaceSessions(t *tx, drop []string, add secret.Digest, rec sessionRecord) error {
	for _, d := range drop {
		t.Delete(Sessions, []byte(d))
	}
	return t.Put(Sessions, []byte(add.Hex()), mustJSON(rec))
}

// parentLoginEnded reports whether the login session that created r has ended. r is a sign-in link or a browser
// session. Records from an older planed do not name their login session, so the result is false for them.
func parentLoginEnded(t Reader, r sessionRecord) (bool, error) {
	if r.ParentLoginDigest == "" {
		return false, nil
	}
	_, ok, err := getRecord[sessionRecord](t, Sessions, r.ParentLoginDigest)
	return !ok, err
}

// sessionPrincipal returns the owner of a valid session of one kind, or ErrNotFound.
func sessionPrincipal(t Reader, d secret.Digest, kind string, now time.Time) (store.Principal, error) {
	r, ok, err := getRecord[sessionRecord](t, Sessions, d.Hex())
	if err != nil {
		return store.Principal{}, err
	}
	if !ok || r.Kind != kind || !now.Before(r.ExpiresAt) {
		return store.Principal{}, store.ErrNotFound
	}

	p, ok, err := getRecord[personRecord](t, Persons, r.Person)
	if err != nil {
		return store.Principal{}, err
	}
	if !ok || p.isLocked() {
		return store.Principal{}, store.ErrNotFound
	}

	ended, err := parentLoginEnded(t, r)
	if err != nil {
		return store.Principal{}, err
	}
	if ended {
		return store.Principal{}, store.ErrNotFound
	}

	return withKeyLimits(t, store.Principal{Kind: "person", Name: r.Person, Person: r.Person, Role: p.Role,
		LoginKeyFingerprint: r.KeyFingerprint, ExpiresAt: r.ExpiresAt}, now)
}

// SignInLinkOwner returns the name of the person who created a sign-in link.
func (s *Core) SignInLinkOwner(ctx context.Context, link secret.Digest, now time.Time) (string, error) {
	who, err := viewWithResult(ctx, s, func(t Reader) (store.Principal, error) { return sessionPrincipal(t, link, kindLink, now) })
	return who.Person, err
}

// BrowserPrincipal returns the owner of a browser session.
func (s *Core) BrowserPrincipal(ctx context.Context, session secret.Digest, now time.Time) (store.Principal, error) {
	return viewWithResult(ctx, s, func(t Reader) (store.Principal, error) { return sessionPrincipal(t, session, kindWeb, now) })
}

// RedeemSignInLink uses up a link and opens a browser session.
func (s *Core) RedeemSignInLink(ctx context.Context, link, session secret.Digest, now, expires time.Time) (store.Person, error) {
	var out store.Person
	err := s.update(ctx, func(t *tx) error {
		r, ok, err := getRecord[sessionRecord](t.Tx, Sessions, link.Hex())
		if err != nil {
			return err
		}
		if !ok || r.Kind != kindLink || !now.Before(r.ExpiresAt) {
			return store.ErrNotFound
		}

		p, ok, err := getRecord[personRecord](t.Tx, Persons, r.Person)
		if err != nil {
			return err
		}
		if !ok || p.isLocked() {
			return store.ErrNotFound
		}

		if r.ParentLoginDigest != "" {
			login, ok, err := getRecord[sessionRecord](t.Tx, Sessions, r.ParentLoginDigest)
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

		out = p.toPerson(r.Person)
		drop, err := t.sessionsToEvict(r.Person, maxSessions, func(o sessionRecord) bool {
			return o.Kind == kindWeb && o.ParentLoginDigest == r.ParentLoginDigest
		})
		if err != nil {
			return err
		}

		drop = append(drop, link.Hex())
		rec := sessionRecord{Person: r.Person, KeyFingerprint: r.KeyFingerprint, Kind: kindWeb, ParentLoginDigest: r.ParentLoginDigest,
			CreatedAt: now.UTC(), ExpiresAt: expires.UTC()}
		if err := s.replaceSessions(t, drop, session, rec); err != nil {
			return err
		}

		who := "person:" + r.Person
		return t.AppendAudit(audit.Event{At: now, Actor: who, Action: "person.web_login", Subject: who})
	})
	if err != nil {
		return store.Person{}, err
	}

	return out, nil
}

// enteredCode is what became of a code that a browser has sent. Browsers repeat requests, and any replica may get the repetition.
type enteredCode struct {
	Digest    hexDigest `json:"code"`
	IsDecided bool      `json:"decided,omitempty"` // otherwise the code was wrong
	MachineID string    `json:"machine,omitempty"` // set if it was approved
}

// maxRecentCodes limits sessionRecord.RecentCodes.
const maxRecentCodes = 16

// recentCode returns what the session remembers of a code, or nil.
func (t *tx) recentCode(session, code secret.Digest) (*enteredCode, error) {
	r, _, err := getRecord[sessionRecord](t.Tx, Sessions, session.Hex())
	if i := slices.IndexFunc(r.RecentCodes, func(c enteredCode) bool { return c.Digest == hexDigest(code) }); i >= 0 {
		return &r.RecentCodes[i], nil
	}
	return nil, err
}

// rememberCode adds a code to a browser session, and does nothing for other sessions.
func (t *tx) rememberCode(session secret.Digest, c enteredCode) error {
	r, _, err := getRecord[sessionRecord](t.Tx, Sessions, session.Hex())
	if err != nil || r.Kind != kindWeb {
		return err
	}
	r.RecentCodes = append([]enteredCode{c}, r.RecentCodes[:min(len(r.RecentCodes), maxRecentCodes-1)]...)
	return t.Put(Sessions, []byte(session.Hex()), mustJSON(r))
}
