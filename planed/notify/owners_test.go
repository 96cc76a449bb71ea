package notify

import (
	"context"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

func (p *plane) Persons(context.Context, time.Time) ([]store.PersonInfo, []store.PendingInvitation, error) {
	return []store.PersonInfo{{Name: "dana"}}, nil, nil
}

func TestNewOwnerIsReportedOnce(t *testing.T) {
	withPlane(t, func(p *plane) {
		record := func(action, name, role, invitedBy string) {
			p.locked(func() {
				p.entries = append(p.entries, wire.AuditEntry{Seq: uint64(len(p.entries) + 1), At: wire.HashedTime{Time: time.Now()},
					Actor: "person:dana", Action: action, Subject: "person:" + name, Detail: map[string]string{"role": role, "invited_by": invitedBy}})
			})
		}

		record("person.create", "dana", wire.RoleOwner, "local:root")
		record("person.create", "mo", wire.RoleLimited, "person:dana")
		record("person.invite", "eve", wire.RoleOwner, "")
		p.expect(time.Minute)

		record("person.role", "mo", wire.RoleOwner, "")
		record("person.create", "eve", wire.RoleOwner, "person:mo")
		record("person.create", "bob", wire.RoleOwner, "local:root")
		p.expect(time.Minute, "dana made mo an owner of the plane", "mo made eve an owner of the plane",
			"the server's administrator made bob an owner of the plane")
		p.stop()
		p.start()
		p.expect(time.Hour)
	})
}
