package kvstore

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

// setRole gives a person another role. Sessions and tokens store no role, so they have the new one with their next
// request. Two things could still carry a higher role, and end with it: invitations to or from the person, and login
// sessions, whose running requests were authenticated before the change.
func (s *Core) setRole(t *tx, c store.PersonChange, p personRecord, out *store.PersonChangeResult) error {
	if p.Role == wire.RoleOwner && c.Role != wire.RoleOwner {
		if err := t.checkOwnerRemains(c.Name); err != nil {
			return err
		}
	}

	e := &revocations{}
	if c.Role != wire.RoleOwner { // an open invitation could raise the role, even if the role stays the same
		all, err := t.collectRevocations(c.Name, "", true, time.Time{})
		if err != nil {
			return err
		}

		e.invitations = all.invitations
		if wire.Outranks(p.Role, c.Role) {
			e.sessions = all.sessions
		}

		if c.Role == wire.RoleLimited {
			e.tokens = all.tokens
			e.tokenNames = all.tokenNames
		}
	}

	if p.Role == c.Role && len(e.invitations) == 0 {
		return nil
	}

	e.detail = map[string]string{"role": c.Role, "from": p.Role}
	p.Role = c.Role
	t.Put(Persons, []byte(c.Name), mustJSON(p))
	*out = e.summary()
	return s.revoke(t, c, e, "person.role")
}
