package storetest

import (
	"errors"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rightschange"
	"fleet.example/fleet/planed/store"
)

// runRoles runs each test on a store with the owner dana and the operator ola.
func runRoles(t *testing.T, fresh func(*testing.T) Fixture) {
	for name, test := range map[string]func(t *testing.T, s store.Store, dana, ola machine.Requester){
		"OperatorManagesMachinesButNoPersons": operatorManagesMachines,
		"InvitationOnlyRaisesRole":            invitationOnlyRaisesRole,
		"LowerRoleAppliesAtOnce":              lowerRoleAppliesAtOnce,
		"OnlyFirstSecurityKeyNeedsNoTouch":    onlyFirstSecurityKeyNeedsNoTouch,
	} {
		t.Run(name, func(t *testing.T) {
			s := fresh(t).Open(t)
			defer s.Close()
			dana := authorOf(t, s, join(t, s, "dana", wire.RoleOwner, "SHA256:d"))
			ola := authorOf(t, s, join(t, s, "ola", wire.RoleOperator, "SHA256:o"))
			test(t, s, dana, ola)
		})
	}
}

func authorOf(t *testing.T, s store.Store, session secret.Text) machine.Requester {
	t.Helper()
	who, err := s.Principal(t.Context(), session.Digest(), Base)
	if err != nil {
		t.Fatal(err)
	}
	return who.AsRequester(session.Digest())
}

func inviteAs(t *testing.T, s store.Store, by machine.Requester, person, role string) secret.Text {
	t.Helper()
	invitation := secret.New("fi_")
	err := s.Invite(t.Context(), store.Invitation{
		InvitedBy:     by.AuditActor,
		Digest:        invitation.Digest(),
		InvitedPerson: person,
		Role:          role,
		At:            Base,
		ExpiresAt:     Base.Add(time.Hour),
	})
	if err != nil {
		t.Fatal(err)
	}

	return invitation
}

func tokenOf(t *testing.T, s store.Store, by machine.Requester) secret.Text {
	t.Helper()
	token := secret.New("ft_")
	err := s.CreateToken(t.Context(), store.Token{Name: "ci", Owner: by.Person, CreatedAt: Base, ExpiresAt: Base.Add(time.Hour)}, token.Digest(), by)
	if err != nil {
		t.Fatal(err)
	}
	return token
}

func operatorManagesMachines(t *testing.T, s store.Store, dana, ola machine.Requester) {
	ctx := t.Context()
	box := newBox(t, s, dana)
	submit(t, s, box, "nightly", dana, nil)

	orders, _, err := s.Orders(ctx, store.OrderFilter{Limit: 10, Now: Base}, ola)
	if err != nil || len(orders) != 1 {
		t.Errorf("an operator sees %d orders of another person: %v", len(orders), err)
	}

	if _, err := s.EditMachine(ctx, box.ID, store.MachineChange{By: ola, At: Base, Delete: true}); err != nil {
		t.Error("an operator cannot delete another person's machine:", err)
	}

	tokenOf(t, s, dana)
	if _, err := s.DeleteToken(ctx, "ci", ola, Base); !errors.Is(err, machine.ErrNotYours) {
		t.Errorf("an operator deletes an owner's token: got %v, want %v", err, machine.ErrNotYours)
	}

	for _, c := range []store.PersonChange{
		{PersonName: "dana", Lock: true},
		{PersonName: "dana", AddKey: &store.Key{Fingerprint: "SHA256:x"}},
		{PersonName: "ola", Role: wire.RoleOwner},
	} {
		c.By, c.At = ola, Base
		if _, err := s.ChangePerson(ctx, c); !errors.Is(err, machine.ErrNotYours) {
			t.Errorf("%+v: %v", c, err)
		}
	}

	_, err = s.ChangePerson(ctx, store.PersonChange{By: dana, At: Base, PersonName: "dana", Role: wire.RoleOperator})
	if !errors.Is(err, store.ErrLastOwner) {
		t.Error("the last owner becomes an operator:", err)
	}
}

func invitationOnlyRaisesRole(t *testing.T, s store.Store, dana, _ machine.Requester) {
	for _, step := range []struct{ invited, want string }{
		{wire.RoleMember, wire.RoleMember},
		{wire.RoleOperator, wire.RoleOperator},
		{wire.RoleMember, wire.RoleOperator},
		{wire.RoleOwner, wire.RoleOwner},
		{wire.RoleOperator, wire.RoleOwner},
	} {
		l, _ := login("SHA256:m", inviteAs(t, s, dana, "mo", step.invited), Base)
		if p, err := s.Login(t.Context(), l); err != nil || p.Role != step.want {
			t.Errorf("%+v: role %s, %v", step, p.Role, err)
		}
	}
}

func lowerRoleAppliesAtOnce(t *testing.T, s store.Store, dana, _ machine.Requester) {
	ctx := t.Context()
	mo := authorOf(t, s, join(t, s, "mo", wire.RoleOwner, "SHA256:m"))
	token := tokenOf(t, s, mo)
	toMo := inviteAs(t, s, dana, "mo", wire.RoleOwner)
	fromMo := inviteAs(t, s, mo, "eve", wire.RoleOwner)

	did, err := s.ChangePerson(ctx, store.PersonChange{By: dana, At: Base, PersonName: "mo", Role: wire.RoleOperator})
	if err != nil || did.EndedSessions != 1 || did.VoidedInvitations != 2 {
		t.Fatalf("%+v, %v", did, err)
	}
	if by := authorOf(t, s, token); by.HasOwnerRole || !by.IsOperator {
		t.Errorf("the token acts as %+v", by)
	}
	if _, err := s.ChangePerson(ctx, store.PersonChange{By: mo, At: Base, PersonName: "mo", Role: wire.RoleOwner}); !errors.Is(err, store.ErrSessionEnded) {
		t.Error("a request that was authenticated before the change:", err)
	}
	l, _ := login("SHA256:m", toMo, Base)
	if p, err := s.Login(ctx, l); err != nil || p.Role != wire.RoleOperator {
		t.Errorf("login with an earlier invitation: role %s, %v", p.Role, err)
	}
	l, _ = login("SHA256:e", fromMo, Base)
	if _, err := s.Login(ctx, l); !errors.Is(err, store.ErrLoginRefused) {
		t.Error("an invitation from the former owner:", err)
	}
}

func onlyFirstSecurityKeyNeedsNoTouch(t *testing.T, s store.Store, dana, _ machine.Requester) {
	dana.RightsProof = rightschange.Proof{SignerFingerprint: "SHA256:d", NeedsTouch: true}
	for _, step := range []struct {
		key  store.Key
		want error
	}{
		{store.Key{Fingerprint: "SHA256:ordinary", Key: "ssh-ed25519 AAAA"}, rightschange.ErrTouchRequired},
		{store.Key{Fingerprint: "SHA256:first", Key: "sk-ssh-ed25519@openssh.com AAAA"}, nil},
		{store.Key{Fingerprint: "SHA256:second", Key: "sk-ssh-ed25519@openssh.com AAAA"}, rightschange.ErrTouchRequired},
	} {
		_, err := s.ChangePerson(t.Context(), store.PersonChange{By: dana, At: Base, PersonName: "dana", AddKey: &step.key})
		if !errors.Is(err, step.want) {
			t.Errorf("%s: %v, want %v", step.key.Fingerprint, err, step.want)
		}
	}
}

func expiringKeys(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer s.Close()

	until := Base.AddDate(0, 0, 20)
	_, err := s.ChangePerson(t.Context(), store.PersonChange{By: machine.Requester{AuditActor: "local:restore", HasOwnerRole: true},
		At: Base, PersonName: "ci", Role: wire.RoleLimited,
		AccessKeys: []store.AccessKey{{Fingerprint: "SHA256:ends", Key: "a", Until: until}, {Fingerprint: "SHA256:stays", Key: "b"}}})
	if err != nil {
		t.Fatal(err)
	}

	for day, want := range map[int]int{5: 0, 6: 1, 19: 1, 20: 0} {
		if keys, err := s.ExpiringKeys(t.Context(), Base.AddDate(0, 0, day)); err != nil || len(keys) != want {
			t.Errorf("day %d: got %v (%v), want %d keys", day, keys, err, want)
		}
	}
}
