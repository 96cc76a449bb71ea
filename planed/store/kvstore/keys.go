package kvstore

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/planed/rightschange"
	"fleet.example/fleet/planed/store"
)

type keyRecord struct {
	Person      string    `json:"person"`
	PublicKey   string    `json:"key"` // authorized_keys form
	AddedAt     time.Time `json:"added_at"`
	LastUsed    time.Time `json:"last_used,omitzero"`
	VouchesFrom time.Time `json:"vouches_at,omitzero"`
}

func (r keyRecord) toKey(fingerprint string) store.Key {
	return store.Key{Fingerprint: fingerprint, Key: r.PublicKey, AddedAt: r.AddedAt, LastLoginAt: r.LastUsed, CanAuthorizeAt: r.VouchesFrom}
}

// removedKeyRecord remembers a key that was removed from a person, so that an invitation does not bring it
// back. The record is deleted when somebody adds the key again, or when the person is removed.
type removedKeyRecord struct {
	Person    string    `json:"person"`
	RemovedAt time.Time `json:"at"`
}

// maxRemovedKeys is how many removed keys the store remembers per person. It forgets the oldest first.
const maxRemovedKeys = 256

// keysOf returns the keys of a person, sorted by fingerprint.
func keysOf(t Reader, person string) ([]store.Key, error) {
	var keys []store.Key
	err := eachRecord(t, Keys, func(k string, r keyRecord) error {
		if r.Person == person {
			keys = append(keys, r.toKey(k))
		}
		return nil
	})
	return keys, err
}

// KeyOwner returns the owner of a key, and the key.
func (s *Core) KeyOwner(ctx context.Context, fingerprint string) (person string, key store.Key, err error) {
	err = s.backend.View(ctx, func(t Reader) error {
		r, ok, err := getRecord[keyRecord](t, Keys, fingerprint)
		if err != nil {
			return err
		}
		p, exists, err := getRecord[personRecord](t, Persons, r.Person)
		isUsable := ok && exists && !p.isLocked()
		if err == nil && !isUsable {
			err = store.ErrNotFound
		}
		person, key = r.Person, r.toKey(fingerprint)
		return err
	})

	return person, key, err
}

func (s *Core) addKey(t *tx, c store.PersonChange) error {
	r, taken, err := getRecord[keyRecord](t.Tx, Keys, c.AddKey.Fingerprint)
	switch {
	case err != nil:
		return err
	case taken && r.Person == c.PersonName:
		return nil
	case taken:
		return store.ErrKeyTaken
	}

	ownKeys, err := keysOf(t.Tx, c.PersonName)
	if err != nil {
		return err
	}
	if len(ownKeys) >= store.MaxKeys {
		return store.ErrTooManyKeys
	}

	if err := t.recordKeyOrigin(c); err != nil {
		return err
	}

	rec := keyRecord{Person: c.PersonName, PublicKey: c.AddKey.Key, AddedAt: c.At.UTC(), VouchesFrom: c.At.Add(rightschange.NewKeyWaitPeriod).UTC()}
	t.Put(Keys, []byte(c.AddKey.Fingerprint), mustJSON(rec))
	t.Delete(RemovedKeys, []byte(c.AddKey.Fingerprint))
	return t.appendAuditWithSigner(c.By.RightsProof, (*personChange)(&c).auditEvent("person.key_add", map[string]string{"key": c.AddKey.Fingerprint}))
}

// removeKey removes a key and ends the login sessions that were opened with that key.
func (s *Core) removeKey(t *tx, c store.PersonChange, out *store.PersonChangeResult) error {
	r, ok, err := getRecord[keyRecord](t.Tx, Keys, c.RemoveKey)
	if err != nil {
		return err
	}
	if !ok || r.Person != c.PersonName {
		return store.ErrNotFound
	}

	if err := t.checkOwnerRemains("", c.RemoveKey); err != nil {
		return err
	}

	*out, err = s.forceRemoveKey(t, c)
	return err
}

// forceRemoveKey removes c.RemoveKey without further checks.
func (s *Core) forceRemoveKey(t *tx, c store.PersonChange) (store.PersonChangeResult, error) {
	e, err := t.collectRevocations(c.PersonName, c.RemoveKey, false, time.Time{})
	if err != nil {
		return store.PersonChangeResult{}, err
	}
	if err := t.recordRemovedKey(c); err != nil {
		return store.PersonChangeResult{}, err
	}
	t.Delete(Keys, []byte(c.RemoveKey))
	t.Delete(KeyLimits, []byte(c.RemoveKey))
	t.Delete(KeyOrigins, []byte(c.RemoveKey))
	return e.summary(), s.applyRevocations(t, c, e, "person.key_remove")
}

func (t *tx) recordRemovedKey(c store.PersonChange) error {
	count, oldest, since := 0, "", time.Time{}
	err := eachRecord(t.Tx, RemovedKeys, func(k string, r removedKeyRecord) error {
		if r.Person != c.PersonName {
			return nil
		}
		count++
		if since.IsZero() || r.RemovedAt.Before(since) {
			oldest, since = k, r.RemovedAt
		}
		return nil
	})
	if err != nil {
		return err
	}

	if count >= maxRemovedKeys {
		t.Delete(RemovedKeys, []byte(oldest))
	}

	return t.Put(RemovedKeys, []byte(c.RemoveKey), mustJSON(removedKeyRecord{Person: c.PersonName, RemovedAt: c.At.UTC()}))
}

// recentKeysToRemove returns the fingerprints of the recently added keys that must be removed when c unlocks a person.
func (t *tx) recentKeysToRemove(c store.PersonChange) ([]string, error) {
	ownKeys, err := keysOf(t.Tx, c.PersonName)
	if err != nil {
		return nil, err
	}

	for _, keep := range c.KeepKeys {
		if !slices.ContainsFunc(ownKeys, func(k store.Key) bool { return k.Fingerprint == keep }) {
			return nil, &store.NoKeyError{Key: keep} // otherwise, a typo would remove the key that was meant to stay
		}
	}

	var gone []string
	for _, k := range ownKeys {
		if !k.AddedAt.Before(c.RevokeAddedSince) && !slices.Contains(c.KeepKeys, k.Fingerprint) {
			gone = append(gone, k.Fingerprint)
		}
	}

	return gone, nil
}
