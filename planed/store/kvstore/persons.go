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
	p, ok, err := getRecord[personRecord](t.Tx, Persons, name)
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
		err := eachRecord(t, Persons, func(k string, r personRecord) error {
			at[k] = len(all)
			all = append(all, store.PersonInfo{Person: r.toPerson(k)})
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

		err = eachRecord(t, Keys, func(k string, r keyRecord) error {
			of(r.Person, func(p *store.PersonInfo) {
				p.Keys = append(p.Keys, r.toKey(k))
			})
			return nil
		})
		if err != nil {
			return err
		}

		for _, p := range all {
			for i, k := range p.Keys {
				if p.Keys[i].AddedByKeys, err = ancestorKeysOf(t, k.Fingerprint, k.AddedAt); err != nil {
					return err
				}
			}
		}

		err = eachRecord(t, Sessions, func(_ string, r sessionRecord) error {
			ended, err := parentLoginEnded(t, r)
			isLive := err == nil && !ended && now.Before(r.ExpiresAt)
			if isLive && r.Kind != kindLink {
				of(r.Person, func(p *store.PersonInfo) { p.SessionCount++ })
			}
			return err
		})
		if err != nil {
			return err
		}

		err = eachRecord(t, Tokens, func(_ string, r tokenRecord) error {
			of(r.Owner, func(p *store.PersonInfo) { p.TokenNames = append(p.TokenNames, r.Name) })
			return nil
		})
		if err != nil {
			return err
		}

		return eachRecord(t, Invitations, func(_ string, r invitationRecord) error {
			if now.Before(r.ExpiresAt) {
				waiting = append(waiting, store.PendingInvitation{Person: r.Person, Role: r.Role, By: r.InvitedBy, ExpiresAt: r.ExpiresAt})
			}
			return nil
		})
	})

	for i := range all {
		slices.Sort(all[i].TokenNames)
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
	locksOut := c.Lock || c.Remove
	if err == nil && locksOut {
		// The lock or removal is committed, so ClaimOrder no longer hands out this person's orders. If
		// cancelling them is interrupted, the store cancels the rest when the person is unlocked, or when the
		// name is reused.
		out.CancelledOrders, _ = s.endMatchingOrders(ctx, staticOrderFilter(waitingOrderFilter(c.PersonName)), lockoutCanceller(c))
	}
	revokesCredential := c.RemoveKey != "" || len(out.RevokedKeys)+len(out.RevokedTokens) > 0
	if err == nil && revokesCredential {
		out.CancelledOrders += s.cancelRevokedOrders(ctx, c.PersonName, c.By.AuditActor, c.At)
	}

	return out, err
}

// waitingOrderFilter selects the waiting orders of a person.
func waitingOrderFilter(person string) func(order.QueueEntry) bool {
	return func(e order.QueueEntry) bool { return e.Extra.EffectivePerson(e.Submitter) == person && !e.Claimed }
}

// lockoutCanceller returns a function that cancels an order because its submitter was locked or removed.
func lockoutCanceller(c store.PersonChange) func(*order.Order) []audit.Event {
	return func(o *order.Order) []audit.Event {
		return o.EndWithoutReport(wire.OrderPersonLocked, c.By.AuditActor, c.At)
	}
}

// notYoursError is machine.ErrNotYours for something that is no machine.
type notYoursError string

func (e notYoursError) Error() string { return string(e) }

func (notYoursError) Unwrap() error { return machine.ErrNotYours }

func (s *Core) changePerson(t *tx, c store.PersonChange, out *store.PersonChangeResult) error {
	if err := t.checkSessionValid(c.By.SessionDigest); err != nil {
		return err
	}

	changesKeys := c.AddKey != nil || c.RemoveKey != ""
	own := c.By.Person == c.PersonName && changesKeys
	if !c.By.HasOwnerRole && !own {
		return notYoursError("only an owner can change another user")
	}

	if err := t.checkPersonChangeVouched(c); err != nil {
		return err
	}

	p, ok, err := getRecord[personRecord](t.Tx, Persons, c.PersonName)
	if err != nil {
		return err
	}
	if len(c.AccessKeys) > 0 {
		return s.setRoleAndKeys(t, c, out)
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
		out.DistrustedKeys = out.RevokedKeys
		return err
	case c.Remove:
		return s.removePerson(t, c, out)
	case c.Role != "":
		return s.setRole(t, c, p, out)
	case c.AddKey != nil:
		return s.addKey(t, c)
	case c.RemoveKey != "":
		err := s.removeKey(t, c, out)
		out.DistrustedKeys = []string{c.RemoveKey}
		return err
	}

	return errors.New("the change is empty")
}

func (c *personChange) auditEvent(action string, detail map[string]string) audit.Event {
	return audit.Event{At: c.At, Actor: c.By.AuditActor, Action: action, Subject: "person:" + c.PersonName, Detail: detail}
}

// personChange wraps store.PersonChange to add a method for building audit events.
type personChange store.PersonChange

// checkOwnerRemains returns store.ErrLastOwner if removing the given person or keys would leave no owner able to log in.
func (t *tx) checkOwnerRemains(without string, keys ...string) error {
	keyed := map[string]bool{}
	err := eachRecord(t.Tx, Keys, func(k string, r keyRecord) error {
		if !slices.Contains(keys, k) {
			keyed[r.Person] = true
		}
		return nil
	})
	if err != nil {
		return err
	}

	left := false
	err = eachRecord(t.Tx, Persons, func(k string, r personRecord) error {
		isActiveOwner := r.Role == wire.RoleOwner && !r.isLocked() && keyed[k]
		if k != without && isActiveOwner {
			left = true
		}
		return nil
	})
	if err == nil && !left {
		err = store.ErrLastOwner
	}

	return err
}

func (s *Core) lockPerson(t *tx, c store.PersonChange, p personRecord, out *store.PersonChangeResult) error {
	if p.isLocked() { // machines may still trust the keys, and a repeated lock must name them too
		keys, err := keysOf(t.Tx, c.PersonName)
		out.DistrustedKeys = fingerprints(keys)
		return err
	}
	if err := t.checkOwnerRemains(c.PersonName); err != nil {
		return err
	}
	return s.forceLockPerson(t, c, p, out)
}

// forceLockPerson is like lockPerson, but does not check that another owner can log in.
func (s *Core) forceLockPerson(t *tx, c store.PersonChange, p personRecord, out *store.PersonChangeResult) error {
	e, err := t.collectRevocations(c.PersonName, "", true, time.Time{})
	if err != nil {
		return err
	}

	keys, err := keysOf(t.Tx, c.PersonName)
	if err != nil {
		return err
	}

	p.LockedAt, p.LockedBy = c.At.UTC(), c.By.AuditActor
	t.Put(Persons, []byte(c.PersonName), mustJSON(p))
	*out = e.summary()
	out.DistrustedKeys = fingerprints(keys)
	return s.applyRevocations(t, c, e, "person.lock")
}

// lockOwnersResetInvitee makes the invitation the only way to log in as an owner. It locks all other owners and removes the
// invited person's keys.
func (s *Core) lockOwnersResetInvitee(t *tx, i store.Invitation) error {
	owners := map[string]personRecord{}
	err := eachRecord(t.Tx, Persons, func(name string, r personRecord) error {
		if r.Role == wire.RoleOwner || name == i.InvitedPerson {
			owners[name] = r
		}
		return nil
	})
	if err != nil {
		return err
	}

	for _, name := range slices.Sorted(maps.Keys(owners)) {
		c := store.PersonChange{By: machine.Requester{AuditActor: i.InvitedBy}, At: i.At, PersonName: name}
		p := owners[name]
		if !p.isLocked() {
			if err := s.forceLockPerson(t, c, p, &store.PersonChangeResult{}); err != nil {
				return err
			}
		}

		if name != i.InvitedPerson {
			continue
		}

		keys, err := keysOf(t.Tx, name)
		if err != nil {
			return err
		}

		for _, k := range keys {
			c.RemoveKey = k.Fingerprint
			if _, err := s.forceRemoveKey(t, c); err != nil {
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

// unlockPerson lets a person log in again. If c.RevokeAddedSince is set, it first removes the person's keys and tokens that are
// newer than c.RevokeAddedSince, and all invitations to or from the person. (If the person is locked, the tokens and
// invitations are already gone.)
func (s *Core) unlockPerson(t *tx, c store.PersonChange, p personRecord, out *store.PersonChangeResult) error {
	var gone []string
	if !c.RevokeAddedSince.IsZero() {
		var err error
		if gone, err = t.recentKeysToRemove(c); err != nil {
			return err
		}
		if err := t.checkOwnerRemains("", gone...); err != nil {
			return err
		}
	}

	for _, key := range gone {
		c.RemoveKey = key
		did, err := s.forceRemoveKey(t, c)
		if err != nil {
			return err
		}
		out.EndedSessions += did.EndedSessions
	}

	out.RevokedKeys, c.RemoveKey = gone, ""
	if !p.isLocked() && c.RevokeAddedSince.IsZero() {
		return nil
	}

	t.Delete(Guesses, []byte(c.PersonName)) // reset the count of wrong enrollment codes, which a thief may have entered
	if !p.isLocked() {
		e, err := t.collectRevocations(c.PersonName, "", true, c.RevokeAddedSince)
		if err != nil {
			return err
		}
		e.sessionDigests = nil // the sessions of the removed keys have already ended, and the others stay
		out.RevokedTokens, out.VoidedInvitations = e.tokenNames, len(e.invitationDigests)
		if len(e.tokenNames)+len(e.invitationDigests) == 0 {
			return nil
		}
		return s.applyRevocations(t, c, e, "person.unlock")
	}

	p.LockedAt, p.LockedBy = time.Time{}, ""
	t.Put(Persons, []byte(c.PersonName), mustJSON(p))
	var err error
	if out.CancelledOrders, err = s.cancelWaitingOrdersOf(t, c); err != nil {
		return err
	}

	return t.appendAuditWithSigner(c.By.RightsProof, (*personChange)(&c).auditEvent("person.unlock", nil))
}

func (s *Core) removePerson(t *tx, c store.PersonChange, out *store.PersonChangeResult) error {
	if err := t.checkOwnerRemains(c.PersonName); err != nil {
		return err
	}

	if owns, err := t.OwnsMachines(c.PersonName); err != nil {
		return err
	} else if owns {
		return store.ErrOwnsMachines
	}

	e, err := t.collectRevocations(c.PersonName, "", true, time.Time{})
	if err != nil {
		return err
	}

	keys, err := keysOf(t.Tx, c.PersonName)
	if err != nil {
		return err
	}

	for _, k := range keys {
		t.Delete(Keys, []byte(k.Fingerprint))
		t.Delete(KeyLimits, []byte(k.Fingerprint))
		t.Delete(KeyOrigins, []byte(k.Fingerprint))
	}

	// Also forget the removed keys, because another person can get the same name later.
	if err := deleteWhere(t, RemovedKeys, func(r removedKeyRecord) bool { return r.Person == c.PersonName }); err != nil {
		return err
	}

	t.Delete(Persons, []byte(c.PersonName))
	*out = e.summary()
	out.DistrustedKeys = fingerprints(keys)
	return s.applyRevocations(t, c, e, "person.remove")
}

func fingerprints(keys []store.Key) (all []string) {
	for _, k := range keys {
		all = append(all, k.Fingerprint)
	}
	return all
}

// uninvite voids the invitation for a person who never logged in.
func (s *Core) uninvite(t *tx, c store.PersonChange, out *store.PersonChangeResult) error {
	e, err := t.collectRevocations(c.PersonName, "", true, time.Time{})
	if err != nil {
		return err
	}
	if len(e.invitationDigests) == 0 {
		return store.ErrNoPerson
	}
	*out = e.summary()
	return s.applyRevocations(t, c, e, "person.uninvite")
}

// revocations are the sessions, tokens and invitations that end when a person is locked
// or removed, or when a key is removed.
type revocations struct {
	sessionDigests, tokenDigests, invitationDigests []string
	tokenNames                                      []string          // names of the tokens
	auditDetail                                     map[string]string // further details for the audit log
}

func (r *revocations) summary() store.PersonChangeResult {
	return store.PersonChangeResult{EndedSessions: len(r.sessionDigests), RevokedTokens: r.tokenNames, VoidedInvitations: len(r.invitationDigests)}
}

// collectRevocations collects a person's sessions for revocation, or only those opened with "key" if it is not empty. If
// "everything" is true, it also collects what an attacker may have created with a stolen session: the person's
// tokens from "since" onward, and all invitations to or from the person.
func (t *tx) collectRevocations(person, key string, everything bool, since time.Time) (*revocations, error) {
	e := &revocations{}
	err := eachRecord(t.Tx, Sessions, func(k string, r sessionRecord) error {
		matchesKey := key == "" || r.KeyFingerprint == key
		if r.Person == person && matchesKey {
			e.sessionDigests = append(e.sessionDigests, k)
		}
		return nil
	})
	if err != nil || !everything {
		return e, err
	}

	err = eachRecord(t.Tx, Tokens, func(k string, r tokenRecord) error {
		if r.Owner == person && !r.CreatedAt.Before(since) {
			e.tokenDigests, e.tokenNames = append(e.tokenDigests, k), append(e.tokenNames, r.Name)
		}
		return nil
	})
	if err != nil {
		return e, err
	}

	slices.Sort(e.tokenNames)
	return e, eachRecord(t.Tx, Invitations, func(k string, r invitationRecord) error {
		if r.Person == person || r.InvitedBy == "person:"+person {
			e.invitationDigests = append(e.invitationDigests, k)
		}
		return nil
	})
}

// applyRevocations deletes the sessions, tokens and invitations in e, and records this in the audit log.
func (s *Core) applyRevocations(t *tx, c store.PersonChange, e *revocations, action string) error {
	detail := map[string]string{}
	maps.Copy(detail, e.auditDetail)
	if c.RemoveKey != "" {
		detail["key"] = c.RemoveKey
	}

	for _, part := range []struct {
		table Table
		keys  []string
		name  string
	}{{Sessions, e.sessionDigests, "sessions"}, {Tokens, e.tokenDigests, "tokens"}, {Invitations, e.invitationDigests, "invitations"}} {
		for _, k := range part.keys {
			t.Delete(part.table, []byte(k))
		}
		if n := len(part.keys); n > 0 {
			detail[part.name] = strconv.Itoa(n)
		}
	}

	events := []audit.Event{(*personChange)(&c).auditEvent(action, detail)}
	for _, name := range e.tokenNames {
		events = append(events, audit.Event{At: c.At, Actor: c.By.AuditActor, Action: "token.delete", Subject: "token:" + name,
			Detail: map[string]string{"because": action}})
	}

	return t.appendAuditWithSigner(c.By.RightsProof, events...)
}
