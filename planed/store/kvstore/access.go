package kvstore

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// limitRecord says what a key of a limited person may do. Without a record, the key does not log in.
type limitRecord struct {
	Orders bool      `json:"orders,omitempty"`
	Until  time.Time `json:"until,omitzero"`
	machine.PublishScope
}

func (r limitRecord) isExpired(now time.Time) bool { return !r.Until.IsZero() && !now.Before(r.Until) }

// withLimits gives the session of a limited person the present limits of its key. It returns ErrNotFound after the key's end.
func withLimits(t Reader, who store.Principal, now time.Time) (store.Principal, error) {
	if who.Role != wire.RoleLimited {
		return who, nil
	}

	limit, found, err := get[limitRecord](t, KeyLimits, who.Key)
	if err != nil || !found || limit.isExpired(now) {
		return store.Principal{}, cmp.Or(err, store.ErrNotFound)
	}

	who.Publishes = limit.PublishScope
	who.Scopes = []string{wire.ScopeRead}
	if limit.Orders {
		who.Scopes = append(who.Scopes, wire.ScopeOrder)
	}
	if limit.isExpired(who.ExpiresAt) {
		who.ExpiresAt = limit.Until
	}

	return who, nil
}

// setAccess applies a wire.AccessRequest. Every refusal comes before the first write.
func (s *Core) setAccess(t *tx, c store.PersonChange, out *store.PersonChangeResult) error {
	p, exists, err := get[personRecord](t.Tx, Persons, c.Name)
	if err != nil {
		return err
	}

	others, err := t.checkAccessKeys(c)
	if err != nil {
		return err
	}

	if !exists {
		p = personRecord{Role: c.Role, CreatedAt: c.At.UTC()}
		if err := s.createPerson(t, c, p); err != nil {
			return err
		}
	}

	if err := s.setRole(t, c, p, out); err != nil {
		return err
	}

	for _, key := range c.Access {
		if err := t.putAccessKey(c, key); err != nil {
			return err
		}
	}

	if c.Role != wire.RoleLimited {
		return nil
	}

	for _, c.RemoveKey = range others {
		if _, err := s.dropKey(t, c); err != nil {
			return err
		}
	}

	out.Keys = others
	return nil
}

// checkAccessKeys returns the fingerprints of the person's keys that the change does not name.
func (t *tx) checkAccessKeys(c store.PersonChange) (others []string, err error) {
	ownKeys, err := keysOf(t.Tx, c.Name)
	if err != nil {
		return nil, err
	}

	others = fingerprints(ownKeys)
	for _, key := range c.Access {
		r, taken, err := get[keyRecord](t.Tx, Keys, key.Fingerprint)
		if err != nil || (taken && r.Person != c.Name) {
			return nil, cmp.Or(err, store.ErrKeyTaken)
		}
		others = slices.DeleteFunc(others, func(fingerprint string) bool { return fingerprint == key.Fingerprint })
	}

	if c.Role != wire.RoleLimited && len(others)+len(c.Access) > store.MaxKeys {
		return nil, store.ErrTooManyKeys
	}

	return others, nil
}

func (s *Core) createPerson(t *tx, c store.PersonChange, p personRecord) error {
	t.Put(Persons, []byte(c.Name), mustJSON(p))
	if _, err := s.cancelLeftoverOrders(t, c); err != nil { // a removed person with the same name may have left orders behind
		return err
	}
	return t.appendSigned(c.By.Proof, (*change)(&c).event("person.create", map[string]string{"role": p.Role, "invited_by": c.By.Actor}))
}

// putAccessKey stores a key and its limits. Like a key from an invitation, it vouches at once and outlasts its inviter.
func (t *tx) putAccessKey(c store.PersonChange, key store.AccessKey) error {
	id := []byte(key.Fingerprint)
	if t.Get(Keys, id) == nil {
		t.Put(Keys, id, mustJSON(keyRecord{Person: c.Name, Key: key.Key, AddedAt: c.At.UTC()}))
		t.Delete(RemovedKeys, id)
		added := (*change)(&c).event("person.key_add", map[string]string{"key": key.Fingerprint, "invited_by": c.By.Actor})
		if err := t.appendSigned(c.By.Proof, added); err != nil {
			return err
		}
	}

	if c.Role != wire.RoleLimited {
		return nil
	}

	t.Put(KeyLimits, id, mustJSON(limitRecord{Orders: !key.View, Until: key.Until.UTC(), PublishScope: key.Publishes}))
	detail := map[string]string{"key": key.Fingerprint, "view": strconv.FormatBool(key.View)}
	if !key.Until.IsZero() {
		detail["until"] = wire.Time{Time: key.Until}.String()
	}

	return t.appendSigned(c.By.Proof, (*change)(&c).event("person.key_limit", detail))
}

// ExpiringKeys implements store.Principals.
func (s *Core) ExpiringKeys(ctx context.Context, now time.Time) ([]wire.ExpiringKey, error) {
	return view(ctx, s, func(t Reader) (keys []wire.ExpiringKey, _ error) {
		ends := map[string]time.Time{}
		err := each(t, KeyLimits, func(fingerprint string, limit limitRecord) error {
			if !limit.isExpired(now) && limit.isExpired(now.Add(wire.JobExpiryNotice)) {
				ends[fingerprint] = limit.Until
			}
			return nil
		})

		for fingerprint, until := range ends {
			key, _, keyErr := get[keyRecord](t, Keys, fingerprint)
			person, _, personErr := get[personRecord](t, Persons, key.Person)
			err = cmp.Or(err, keyErr, personErr)
			if person.Role == wire.RoleLimited && !person.isLocked() {
				keys = append(keys, wire.ExpiringKey{Person: key.Person, Until: wire.Time{Time: until}})
			}
		}

		slices.SortFunc(keys, func(a, b wire.ExpiringKey) int {
			return cmp.Or(a.Until.Compare(b.Until.Time), cmp.Compare(a.Person, b.Person))
		})
		return slices.Compact(keys), err
	})
}
