package kvstore

import (
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rightschange"
	"fleet.example/fleet/planed/store"
)

// checkSessionValid returns an error if the session or token has ended since the request was authenticated. As a result, a session
// cannot change anything after the plane has confirmed a logout, the removal of its key, or the locking or removal of
// its person.
func (t *tx) checkSessionValid(d secret.Digest) error {
	if d.IsZero() {
		return nil
	}

	who := ""
	if r, ok, err := getRecord[sessionRecord](t.Tx, Sessions, d.Hex()); err != nil {
		return err
	} else if ok {
		who = r.Person
		if ended, err := parentLoginEnded(t.Tx, r); err != nil {
			return err
		} else if ended {
			return store.ErrSessionEnded
		}
	} else if r, ok, err := getRecord[tokenRecord](t.Tx, Tokens, d.Hex()); err != nil {
		return err
	} else if ok {
		who = r.Owner
	}

	p, ok, err := getRecord[personRecord](t.Tx, Persons, who)
	switch {
	case err != nil:
		return err
	case !ok || p.isLocked():
		return store.ErrSessionEnded
	}

	return nil
}

// checkKeyMayVouch returns an error from package rightschange unless the caller's SSH key may authorize (vouch for) a change. It
// checks the key that signed the request or, for an unsigned request, the key that opened the session. Commands
// run on the plane's host have no session and need no key.
func (t *tx) checkKeyMayVouch(session secret.Digest, p rightschange.Proof, now time.Time) error {
	if session.IsZero() {
		return nil
	}

	r, ok, err := getRecord[sessionRecord](t.Tx, Sessions, session.Hex())
	if err != nil {
		return err
	}
	if !ok || r.Kind != "" {
		return rightschange.ErrUnsigned // tokens and browser sessions cannot make such changes
	}

	s := rightschange.Signature{KeyFingerprint: r.KeyFingerprint, SignedAt: r.CreatedAt, Touched: r.SecurityKeyTouched}
	if p.SignerFingerprint != "" {
		s = rightschange.Signature{KeyFingerprint: p.SignerFingerprint, SignedAt: now, Touched: p.Touched}
	}

	k, ok, err := getRecord[keyRecord](t.Tx, Keys, s.KeyFingerprint)
	if err != nil {
		return err
	}
	if !ok || k.Person != r.Person {
		return rightschange.ErrUnsigned
	}

	s.KeyValidFrom = k.VouchesFrom
	return s.CheckAuthorizes(p.NeedsTouch, now)
}

// appendAuditWithSigner appends the events of a change that a key vouched for. Each event records that key, so that a
// thief's changes can be told from those of the account's user.
func (t *tx) appendAuditWithSigner(p rightschange.Proof, events ...audit.Event) error {
	field, key := "signed_by", p.SignerFingerprint
	if key == "" {
		field, key = "login_key", p.LoginFingerprint
	}

	for i := range events {
		if key != "" {
			detail := map[string]string{field: key}
			maps.Copy(detail, events[i].Detail)
			events[i].Detail = detail
		}
	}
	return t.AppendAudit(events...)
}

// checkPersonChangeVouched is like checkKeyMayVouch, for a change to a person. Even if the plane requires security keys, a
// person who has none yet can add one by signing with an ordinary key.
func (t *tx) checkPersonChangeVouched(c store.PersonChange) error {
	p := c.By.RightsProof
	addsOwnKey := c.AddKey != nil && c.By.Person == c.PersonName
	if p.NeedsTouch && addsOwnKey && isSecurityKey(*c.AddKey) {
		ownKeys, err := keysOf(t.Tx, c.PersonName)
		if err != nil {
			return err
		}
		p.NeedsTouch = slices.ContainsFunc(ownKeys, isSecurityKey)
	}
	return t.checkKeyMayVouch(c.By.SessionDigest, p, c.At)
}

func isSecurityKey(k store.Key) bool { return strings.HasPrefix(k.Key, "sk-") }

// checkAdmissionSigner returns an error if the key that signed an admission may no longer vouch for changes. It accepts an
// unsigned admission, because the API layer decides whether a signature is required.
func (t *tx) checkAdmissionSigner(by machine.Requester, now time.Time) error {
	if by.RightsProof.SignerFingerprint == "" {
		return nil
	}
	return t.checkKeyMayVouch(by.SessionDigest, by.RightsProof, now)
}
