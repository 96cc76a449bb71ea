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
		if err := t.checkOwnerRemains(c.PersonName); err != nil {
			return err
		}
	}

	e := &revocations{}
	if c.Role != wire.RoleOwner { // an open invitation could raise the role, even if the role stays the same
		all, err := t.collectRevocations(c.PersonName, "", true, time.Time{})
		if err != nil {
			return err
		}

		e.invitationDigests = all.invitationDigests
		if wire.Outranks(p.Role, c.Role) {
			e.sessionDigests = all.sessionDigests
		}

		if c.Role == wire.RoleLimited {
			e.tokenDigests = all.tokenDigests
			e.tokenNames = all.tokenNames
		}
	}

	if p.Role == c.Role && len(e.invitationDigests) == 0 {
		return nil
	}

	e.auditDetail = map[string]string{"role": c.Role, "from": p.Role}
	p.Role = c.Role
	t.Put(Persons, []byte(c.PersonName), mustJSON(p))
	*out = e.summary()
	return s.applyRevocations(t, c, e, "person.role")
}
