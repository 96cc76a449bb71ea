package kvstore

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// checkCanOwnMachine checks whether the named person can be given a machine. It returns an error if the person does not exist
// or is locked.
func (t *tx) checkCanOwnMachine(name string) error {
	p, ok, err := get[personRecord](t.Tx, Persons, name)
	switch {
	case err != nil:
		return err
	case !ok:
		return store.ErrNoPerson
	case p.isLocked():
		return store.ErrLocked
	}
	return nil
}

// Persons lists persons and invitations.
func (s *Core) Persons(ctx context.Context, now time.Time) (all []store.PersonInfo, waiting []store.PendingInvitation, err error) {
	err = s.backend.View(ctx, func(t Reader) error {
		at := map[string]int{}
		err := each(t, Persons, func(k string, r personRecord) error {
			at[k] = len(all)
			all = append(all, store.PersonInfo{Person: r.person(k)})
			return nil
		})
		if err != nil {
			return err
		}

		of := func(person string, f func(*store.PersonInfo)) {
			if i, ok := at[person]; ok {
				f(&all[i])
			}
		}

		err = each(t, Keys, func(k string, r keyRecord) error {
			of(r.Person, func(p *store.PersonInfo) {
				p.Keys = append(p.Keys, r.key(k))
			})
			return nil
		})
		if err != nil {
			return err
		}

		for _, p := range all {
			for i, k := range p.Keys {
				if p.Keys[i].AddedWith, err = originsOf(t, k.Fingerprint, k.AddedAt); err != nil {
					return err
				}
			}
		}

		err = each(t, Sessions, func(_ string, r sessionRecord) error {
			ended, err := loginEnded(t, r)
			if err == nil && !ended && now.Before(r.ExpiresAt) && r.Kind != kindLink {
				of(r.Person, func(p *store.PersonInfo) { p.Sessions++ })
			}
			return err
		})
		if err != nil {
			return err
		}

		err = each(t, Tokens, func(_ string, r tokenRecord) error {
			of(r.Owner, func(p *store.PersonInfo) { p.Tokens = append(p.Tokens, r.Name) })
			return nil
		})
		if err != nil {
			return err
		}

		return each(t, Invitations, func(_ string, r invitationRecord) error {
			if now.Before(r.ExpiresAt) {
				waiting = append(waiting, store.PendingInvitation{Person: r.Person, Role: r.Role, By: r.By, ExpiresAt: r.ExpiresAt})
			}
			return nil
		})
	})

	for i := range all {
		slices.Sort(all[i].Tokens)
	}

	slices.SortFunc(waiting, func(a, b store.PendingInvitation) int { return strings.Compare(a.Person, b.Person) })
	return all, waiting, err
}

// ChangePerson applies a change to a person.
func (s *Core) ChangePerson(ctx context.Context, c store.PersonChange) (store.PersonChangeResult, error) {
	out, err := updateWithResult(ctx, s, func(t *tx) (out store.PersonChangeResult, err error) {
		err = s.changePerson(t, c, &out)
		return out, err
	})
	if err == nil && (c.Lock || c.Remove) {
		// The lock or removal is committed, so ClaimOrder no longer hands out this person's orders. If
		// cancelling them is interrupted, the store cancels the rest when the person is unlocked, or when the
		// name is reused.
		out.Orders, _ = s.endMatchingOrders(ctx, staticSelector(waitingOrdersOf(c.Name)), cancelForLockout(c))
	}
	if err == nil && (c.RemoveKey != "" || len(out.Keys)+len(out.Tokens) > 0) {
		out.Orders += s.cancelRevokedOrders(ctx, c.Name, c.By.Actor, c.At)
	}

	return out, err
}

// waitingOrdersOf selects the waiting orders of a person.
func waitingOrdersOf(person string) func(order.QueueEntry) bool {
	return func(e order.QueueEntry) bool { return e.Extra.EffectivePerson(e.Submitter) == person && !e.Claimed }
}

// cancelForLockout returns a function that cancels an order because its submitter was locked or removed.
func cancelForLockout(c store.PersonChange) func(*order.Order) []audit.Event {
	return func(o *order.Order) []audit.Event {
		return o.EndWithoutReport(wire.OrderPersonLocked, c.By.Actor, c.At)
	}
}

// notYoursError is machine.ErrNotYours for something that is no machine.
type notYoursError string

func (e notYoursError) Error() string { return string(e) }

func (notYoursError) Unwrap() error { return machine.ErrNotYours }

func (s *Core) changePerson(t *tx, c store.PersonChange, out *store.PersonChangeResult) error {
	if err := t.checkSessionValid(c.By.Session); err != nil {
		return err
	}

	own := c.By.Person == c.Name && (c.AddKey != nil || c.RemoveKey != "")
	if !c.By.IsOwner && !own {
		return notYoursError("only an owner can change another user")
	}

	if err := t.checkVouchedChange(c); err != nil {
		return err
	}

	p, ok, err := get[personRecord](t.Tx, Persons, c.Name)
	if err != nil {
		return err
	}
	if len(c.Access) > 0 {
		return s.setAccess(t, c, out)
	}

	if !ok {
		if c.Remove {
			return s.uninvite(t, c, out)
		}
		return store.ErrNoPerson
	}

	switch {
	case c.Lock:
		return s.lockPerson(t, c, p, out)
	case c.Unlock:
		err := s.unlockPerson(t, c, p, out)
		out.Distrusted = out.Keys
		return err
	case c.Remove:
		return s.removePerson(t, c, out)
	case c.Role != "":
		return s.setRole(t, c, p, out)
	case c.AddKey != nil:
		return s.addKey(t, c)
	case c.RemoveKey != "":
		err := s.removeKey(t, c, out)
		out.Distrusted = []string{c.RemoveKey}
		return err
	}

	return errors.New("the change is empty")
}

func (c *change) event(action string, detail map[string]string) audit.Event {
	return audit.Event{At: c.At, Actor: c.By.Actor, Action: action, Subject: "person:" + c.Name, Detail: detail}
}

// change wraps store.PersonChange to add a method for building audit events.
type change store.PersonChange

// checkOwnerRemains returns store.ErrLastOwner if removing the given person or keys would leave no owner able to log in.
func (t *tx) checkOwnerRemains(without string, keys ...string) error {
	keyed := map[string]bool{}
	err := each(t.Tx, Keys, func(k string, r keyRecord) error {
		if !slices.Contains(keys, k) {
			keyed[r.Person] = true
		}
		return nil
	})
	if err != nil {
		return err
	}

	left := false
	err = each(t.Tx, Persons, func(k string, r personRecord) error {
		isActiveOwner := r.Role == wire.RoleOwner && !r.isLocked() && keyed[k]
		left = left || (k != without && isActiveOwner)
		return nil
	})
	if err == nil && !left {
		err = store.ErrLastOwner
	}

	return err
}

func (s *Core) lockPerson(t *tx, c store.PersonChange, p personRecord, out *store.PersonChangeResult) error {
	if p.isLocked() { // machines may still trust the keys, and a repeated lock must name them too
		keys, err := keysOf(t.Tx, c.Name)
		out.Distrusted = fingerprints(keys)
		return err
	}
	if err := t.checkOwnerRemains(c.Name); err != nil {
		return err
	}
	return s.forceLockPerson(t, c, p, out)
}

// forceLockPerson is like lockPerson, but does not check that another owner can log in.
func (s *Core) forceLockPerson(t *tx, c store.PersonChange, p personRecord, out *store.PersonChangeResult) error {
	e, err := t.collectRevocations(c.Name, "", true, time.Time{})
	if err != nil {
		return err
	}

	keys, err := keysOf(t.Tx, c.Name)
	if err != nil {
		return err
	}

	p.LockedAt, p.LockedBy = c.At.UTC(), c.By.Actor
	t.Put(Persons, []byte(c.Name), mustJSON(p))
	*out = e.summary()
	out.Distrusted = fingerprints(keys)
	return s.revoke(t, c, e, "person.lock")
}

// lockOtherOwners makes the invitation the only way to log in as an owner. It locks all other owners and removes the
// invited person's keys.
func (s *Core) lockOtherOwners(t *tx, i store.Invitation) error {
	owners := map[string]personRecord{}
	err := each(t.Tx, Persons, func(name string, r personRecord) error {
		if r.Role == wire.RoleOwner || name == i.Person {
			owners[name] = r
		}
		return nil
	})
	if err != nil {
		return err
	}

	for _, name := range slices.Sorted(maps.Keys(owners)) {
		c := store.PersonChange{By: machine.Requester{Actor: i.Actor}, At: i.At, Name: name}
		p := owners[name]
		if !p.isLocked() {
			if err := s.forceLockPerson(t, c, p, &store.PersonChangeResult{}); err != nil {
				return err
			}
		}

		if name != i.Person {
			continue
		}

		keys, err := keysOf(t.Tx, name)
		if err != nil {
			return err
		}

		for _, k := range keys {
			c.RemoveKey = k.Fingerprint
			if _, err := s.dropKey(t, c); err != nil {
				return err
			}
		}

		c.RemoveKey = ""
		p.LockedAt = i.At
		if err := s.unlockPerson(t, c, p, &store.PersonChangeResult{}); err != nil {
			return err
		}
	}

	return nil
}

// unlockPerson lets a person log in again. If c.Since is set, it first removes the person's keys and tokens that are
// newer than c.Since, and all invitations to or from the person. (If the person is locked, the tokens and
// invitations are already gone.)
func (s *Core) unlockPerson(t *tx, c store.PersonChange, p personRecord, out *store.PersonChangeResult) error {
	var gone []string
	if !c.RevokeSince.IsZero() {
		var err error
		if gone, err = t.keysAddedSince(c); err != nil {
			return err
		}
		if err := t.checkOwnerRemains("", gone...); err != nil {
			return err
		}
	}

	for _, key := range gone {
		c.RemoveKey = key
		did, err := s.dropKey(t, c)
		if err != nil {
			return err
		}
		out.Sessions += did.Sessions
	}

	out.Keys, c.RemoveKey = gone, ""
	if !p.isLocked() && c.RevokeSince.IsZero() {
		return nil
	}

	t.Delete(Guesses, []byte(c.Name)) // reset the count of wrong enrollment codes, which a thief may have entered
	if !p.isLocked() {
		e, err := t.collectRevocations(c.Name, "", true, c.RevokeSince)
		if err != nil {
			return err
		}
		e.sessions = nil // the sessions of the removed keys have already ended, and the others stay
		out.Tokens, out.Invitations = e.tokenNames, len(e.invitations)
		if len(e.tokenNames)+len(e.invitations) == 0 {
			return nil
		}
		return s.revoke(t, c, e, "person.unlock")
	}

	p.LockedAt, p.LockedBy = time.Time{}, ""
	t.Put(Persons, []byte(c.Name), mustJSON(p))
	var err error
	if out.Orders, err = s.cancelLeftoverOrders(t, c); err != nil {
		return err
	}

	return t.appendSigned(c.By.Proof, (*change)(&c).event("person.unlock", nil))
}

func (s *Core) removePerson(t *tx, c store.PersonChange, out *store.PersonChangeResult) error {
	if err := t.checkOwnerRemains(c.Name); err != nil {
		return err
	}

	if owns, err := t.OwnsMachines(c.Name); err != nil {
		return err
	} else if owns {
		return store.ErrOwnsMachines
	}

	e, err := t.collectRevocations(c.Name, "", true, time.Time{})
	if err != nil {
		return err
	}

	keys, err := keysOf(t.Tx, c.Name)
	if err != nil {
		return err
	}

	for _, k := range keys {
		t.Delete(Keys, []byte(k.Fingerprint))
		t.Delete(KeyLimits, []byte(k.Fingerprint))
		t.Delete(KeyOrigins, []byte(k.Fingerprint))
	}

	// Also forget the removed keys, because another person can get the same name later.
	if err := deleteWhere(t, RemovedKeys, func(r removedKeyRecord) bool { return r.Person == c.Name }); err != nil {
		return err
	}

	t.Delete(Persons, []byte(c.Name))
	*out = e.summary()
	out.Distrusted = fingerprints(keys)
	return s.revoke(t, c, e, "person.remove")
}

func fingerprints(keys []store.Key) (all []string) {
	for _, k := range keys {
		all = append(all, k.Fingerprint)
	}
	return all
}

// uninvite voids the invitation for a person who never logged in.
func (s *Core) uninvite(t *tx, c store.PersonChange, out *store.PersonChangeResult) error {
	e, err := t.collectRevocations(c.Name, "", true, time.Time{})
	if err != nil {
		return err
	}
	if len(e.invitations) == 0 {
		return store.ErrNoPerson
	}
	*out = e.summary()
	return s.revoke(t, c, e, "person.uninvite")
}

// revocations are the sessions, tokens and invitations that end when a person is locked
// or removed, or when a key is removed.
type revocations struct {
	sessions, tokens, invitations []string
	tokenNames                    []string          // names of the tokens
	detail                        map[string]string // further details for the audit log
}

func (e *revocations) summary() store.PersonChangeResult {
	return store.PersonChangeResult{Sessions: len(e.sessions), Tokens: e.tokenNames, Invitations: len(e.invitations)}
}

// collectRevocations collects a person's sessions for revocation, or only those opened with "key" if it is not empty. If
// "everything" is true, it also collects what an attacker may have created with a stolen session: the person's
// tokens from "since" onward, and all invitations to or from the person.
func (t *tx) collectRevocations(person, key string, everything bool, since time.Time) (*revocations, error) {
	e := &revocations{}
	err := each(t.Tx, Sessions, func(k string, r sessionRecord) error {
		if r.Person == person && (key == "" || r.Key == key) {
			e.sessions = append(e.sessions, k)
		}
		return nil
	})
	if err != nil || !everything {
		return e, err
	}

	err = each(t.Tx, Tokens, func(k string, r tokenRecord) error {
		if r.Owner == person && !r.CreatedAt.Before(since) {
			e.tokens, e.tokenNames = append(e.tokens, k), append(e.tokenNames, r.Name)
		}
		return nil
	})
	if err != nil {
		return e, err
	}

	slices.Sort(e.tokenNames)
	return e, each(t.Tx, Invitations, func(k string, r invitationRecord) error {
		if r.Person == person || r.By == "person:"+person {
			e.invitations = append(e.invitations, k)
		}
		return nil
	})
}

// revoke deletes the sessions, tokens and invitations in e, and records this in the audit log.
func (s *Core) revoke(t *tx, c store.PersonChange, e *revocations, action string) error {
	detail := map[string]string{}
	maps.Copy(detail, e.detail)
	if c.RemoveKey != "" {
		detail["key"] = c.RemoveKey
	}

	for _, part := range []struct {
		table Table
		keys  []string
		name  string
	}{{Sessions, e.sessions, "sessions"}, {Tokens, e.tokens, "tokens"}, {Invitations, e.invitations, "invitations"}} {
		for _, k := range part.keys {
			t.Delete(part.table, []byte(k))
		}
		if n := len(part.keys); n > 0 {
			detail[part.name] = strconv.Itoa(n)
		}
	}

	events := []audit.Event{(*change)(&c).event(action, detail)}
	for _, name := range e.tokenNames {
		events = append(events, audit.Event{At: c.At, Actor: c.By.Actor, Action: "token.delete", Subject: "token:" + name,
			Detail: map[string]string{"because": action}})
	}

	return t.appendSigned(c.By.Proof, events...)
}
