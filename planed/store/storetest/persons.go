package storetest

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// join lets a person accept an invitation and returns the session.
func join(t testing.TB, s store.Store, person, role, key string) secret.Text {
	t.Helper()
	inv := secret.New("fi_")
	if err := s.Invite(t.Context(), store.Invitation{
		InvitedBy:     "local:init",
		Digest:        inv.Digest(),
		InvitedPerson: person,
		Role:          role,
		At:            Base,
		ExpiresAt:     Base.Add(time.Hour),
	}); err != nil {
		t.Fatal(err)
	}

	l, sess := login(key, inv, Base)
	if _, err := s.Login(t.Context(), l); err != nil {
		t.Fatal(err)
	}

	return sess
}

func change(c store.PersonChange, name string) store.PersonChange {
	c.By, c.At, c.PersonName = Owner, Base.Add(time.Minute), name
	return c
}

// personChanges tests which sessions, tokens and invitations end when a person is
// locked or removed, or when a key is removed. Requests that are already running
// must not change anything after that.
func personChanges(t *testing.T, f Fixture) { // R8
	s := f.Open(t)
	ctx := t.Context()
	dana, mo := join(t, s, "dana", wire.RoleOwner, "SHA256:d"), join(t, s, "mo", wire.RoleMember, "SHA256:m")
	tok := secret.New("ft_")

	k := store.Token{Name: "ci", Owner: "mo", Scopes: []string{"read"}, CreatedAt: Base, ExpiresAt: Base.Add(time.Hour)}
	if err := s.CreateToken(ctx, k, tok.Digest(), Member); err != nil {
		t.Fatal(err)
	}

	// Create an invitation as the person "mo", as an attacker with a stolen session might.
	made := secret.New("fi_")
	if err := s.Invite(ctx, store.Invitation{
		InvitedBy:      "person:mo",
		InviterSession: mo.Digest(),
		Digest:         made.Digest(),
		InvitedPerson:  "eve",
		Role:           wire.RoleMember,
		At:             Base,
		ExpiresAt:      Base.Add(time.Hour),
	}); err != nil {
		t.Fatal(err)
	}

	box, err := s.Admit(ctx, machine.Admission{By: Member, Installation: secret.New("").Digest(),
		CredentialDigest: secret.New("fm_").Digest(), Name: "box"}, Base)
	if err != nil {
		t.Fatal(err)
	}

	// Add a second key.
	second := &store.Key{Fingerprint: "SHA256:m2", Key: "ssh-ed25519 AAAA"}
	add := change(store.PersonChange{AddKey: second}, "mo")
	add.By = Other
	if _, err := s.ChangePerson(ctx, add); !errors.Is(err, machine.ErrNotYours) {
		t.Fatal("a member adds a key for another person, want ErrNotYours:", err)
	}

	add.By = Member
	for range 2 { // adding the key again changes nothing
		if _, err := s.ChangePerson(ctx, add); err != nil {
			t.Fatal(err)
		}
	}

	add.PersonName, add.By = "dana", Owner
	if _, err := s.ChangePerson(ctx, add); !errors.Is(err, store.ErrKeyTaken) {
		t.Fatal("adding a key of another person, want ErrKeyTaken:", err)
	}

	l, mo2 := login("SHA256:m2", secret.Text{}, Base)
	if _, err := s.Login(ctx, l); err != nil {
		t.Fatal(err)
	}

	if who, k, err := s.KeyOwner(ctx, "SHA256:m2"); err != nil || who != "mo" || k.CanAuthorizeAt.IsZero() {
		t.Fatal(who, k, err)
	}

	did, err := s.ChangePerson(ctx, change(store.PersonChange{RemoveKey: "SHA256:m2"}, "mo"))
	if err != nil || did.EndedSessions != 1 {
		t.Fatal(did, err)
	}

	if _, err := s.Principal(ctx, mo2.Digest(), Base); !errors.Is(err, store.ErrNotFound) {
		t.Fatal("session of a removed key, want ErrNotFound:", err)
	}
	if _, err := s.Principal(ctx, mo.Digest(), Base); err != nil {
		t.Fatal("removing a key ended the session of another key:", err)
	}

	// Lock the person.
	did, err = s.ChangePerson(ctx, change(store.PersonChange{Lock: true}, "mo"))
	if err != nil || did.EndedSessions != 1 || !slices.Equal(did.RevokedTokens, []string{"ci"}) || did.VoidedInvitations != 1 {
		t.Fatal(did, err)
	}

	for _, d := range []secret.Text{mo, tok} {
		if _, err := s.Principal(ctx, d.Digest(), Base); !errors.Is(err, store.ErrNotFound) {
			t.Fatal("session or token of a locked person, want ErrNotFound:", err)
		}
	}

	l, _ = login("SHA256:m", secret.Text{}, Base)
	if _, err := s.Login(ctx, l); !errors.Is(err, store.ErrLoginRefused) {
		t.Fatal("login of a locked person, want ErrLoginRefused:", err)
	}

	l, _ = login("SHA256:e", made, Base)
	if _, err := s.Login(ctx, l); !errors.Is(err, store.ErrLoginRefused) {
		t.Fatal("login with an invitation from a locked person, want ErrLoginRefused:", err)
	}

	if err := s.Invite(ctx, store.Invitation{
		InvitedBy:     "person:dana",
		Digest:        secret.New("fi_").Digest(),
		InvitedPerson: "mo",
		Role:          wire.RoleMember,
		At:            Base,
		ExpiresAt:     Base.Add(time.Hour),
	}); !errors.Is(err, store.ErrLocked) {
		t.Fatal("invitation for a locked person, want ErrLocked:", err)
	}

	// A request that was authenticated before the lock must fail if it reaches the store afterwards.
	late := Member
	late.SessionDigest = mo.Digest()
	label := store.MachineChange{By: late, At: Base, Label: &store.LabelChange{Set: map[string]string{"a": "b"}}}
	_, editErr := s.EditMachine(ctx, box.Row.ID, label)
	_, admitErr := s.Admit(ctx, machine.Admission{By: late, Installation: secret.New("").Digest(), CredentialDigest: secret.New("fm_").Digest()}, Base)

	_, changeErr := s.ChangePerson(ctx, store.PersonChange{By: late, PersonName: "mo", AddKey: second, At: Base})
	for i, err := range []error{
		editErr,
		admitErr,
		changeErr,
		s.CreateToken(ctx, k, secret.New("ft_").Digest(), late),
		errorOf(s.DeleteToken(ctx, "ci", late, Base)),
		s.Invite(ctx, store.Invitation{
			InviterSession: mo.Digest(),
			Digest:         secret.New("fi_").Digest(),
			InvitedPerson:  "x",
			Role:           wire.RoleMember,
			At:             Base,
			ExpiresAt:      Base.Add(time.Hour),
		}),
	} {
		if !errors.Is(err, store.ErrSessionEnded) {
			t.Errorf("late request %d of a locked person: %v, want ErrSessionEnded", i, err)
		}
	}

	if m, err := s.Machine(ctx, box.Row.ID); err != nil || m.Owner != "mo" || len(m.Labels) > 0 {
		t.Fatal(m, err)
	}

	// The lock survives a crash.
	f.Crash(t, s)
	s = f.Open(t)
	defer func() { s.Close() }()

	l, _ = login("SHA256:m", secret.Text{}, Base)
	if _, err := s.Login(ctx, l); !errors.Is(err, store.ErrLoginRefused) {
		t.Fatal("login of a locked person after a crash, want ErrLoginRefused:", err)
	}

	all, _, err := s.Persons(ctx, Base)
	if err != nil || len(all) != 2 || all[1].Name != "mo" || all[1].LockedBy != "person:dana" || len(all[1].Keys) != 1 || all[1].SessionCount != 0 {
		t.Fatal(all, err)
	}

	to := "mo"
	if _, err := s.EditMachine(ctx, box.Row.ID, store.MachineChange{By: Owner, At: Base, TransferTo: &to}); !errors.Is(err, store.ErrLocked) {
		t.Fatal("transfer to a locked person, want ErrLocked:", err)
	}

	if _, err := s.ChangePerson(ctx, change(store.PersonChange{Unlock: true}, "mo")); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Principal(ctx, mo.Digest(), Base); !errors.Is(err, store.ErrNotFound) {
		t.Fatal("session from before the lock, want ErrNotFound:", err)
	}

	l, _ = login("SHA256:m", secret.Text{}, Base)
	if _, err := s.Login(ctx, l); err != nil {
		t.Fatal(err)
	}

	// A person who owns machines cannot be removed.
	if _, err := s.ChangePerson(ctx, change(store.PersonChange{Remove: true}, "mo")); !errors.Is(err, store.ErrOwnsMachines) {
		t.Fatal(err)
	}

	to = "nobody"
	if _, err := s.EditMachine(ctx, box.Row.ID, store.MachineChange{By: Owner, At: Base, TransferTo: &to}); !errors.Is(err, store.ErrNoPerson) {
		t.Fatal("transfer to an unknown person, want ErrNoPerson:", err)
	}

	to = "dana"
	if _, err := s.EditMachine(ctx, box.Row.ID, store.MachineChange{By: Other, At: Base, TransferTo: &to}); !errors.Is(err, machine.ErrNotYours) {
		t.Fatal("transfer by a person who does not own the machine, want ErrNotYours:", err)
	}

	if r, err := s.EditMachine(ctx, box.Row.ID, store.MachineChange{By: Member, At: Base, TransferTo: &to}); err != nil ||
		r.Owner != "dana" || r.Name != "box" {
		t.Fatal(r, err)
	}
	if _, err := s.ChangePerson(ctx, change(store.PersonChange{Remove: true}, "mo")); err != nil {
		t.Fatal(err)
	}

	l, _ = login("SHA256:m", secret.Text{}, Base)
	if _, err := s.Login(ctx, l); !errors.Is(err, store.ErrLoginRefused) {
		t.Fatal("login of a removed person, want ErrLoginRefused:", err)
	}

	for _, c := range []store.PersonChange{{Lock: true}, {Unlock: true}, {Remove: true}, {AddKey: second}, {RemoveKey: "SHA256:m"}} {
		if _, err := s.ChangePerson(ctx, change(c, "mo")); !errors.Is(err, store.ErrNoPerson) {
			t.Errorf("change to an unknown person: %v, want ErrNoPerson (%+v)", err, c)
		}
	}

	// The invitation of a person who never logged in can be voided.
	inv := secret.New("fi_")
	if err := s.Invite(ctx, store.Invitation{
		InvitedBy:     "person:dana",
		Digest:        inv.Digest(),
		InvitedPerson: "zoe",
		Role:          wire.RoleMember,
		At:            Base,
		ExpiresAt:     Base.Add(time.Hour),
	}); err != nil {
		t.Fatal(err)
	}
	if _, waiting, err := s.Persons(ctx, Base); err != nil || len(waiting) != 1 || waiting[0].Person != "zoe" {
		t.Fatal(waiting, err)
	}
	if _, err := s.ChangePerson(ctx, change(store.PersonChange{Remove: true}, "zoe")); err != nil {
		t.Fatal(err)
	}
	l, _ = login("SHA256:z", inv, Base)
	if _, err := s.Login(ctx, l); !errors.Is(err, store.ErrLoginRefused) {
		t.Fatal(err)
	}

	// The last owner cannot be locked or removed.
	for _, c := range []store.PersonChange{{Lock: true}, {Remove: true}, {RemoveKey: "SHA256:d"}} {
		if _, err := s.ChangePerson(ctx, change(c, "dana")); !errors.Is(err, store.ErrLastOwner) {
			t.Errorf("change to the last owner: %v, want ErrLastOwner (%+v)", err, c)
		}
	}

	if _, err := s.Principal(ctx, dana.Digest(), Base); err != nil {
		t.Fatal(err)
	}

	doc, err := s.Audit(ctx, store.AuditFilter{})
	if err != nil {
		t.Fatal(err)
	}

	seen := map[string]bool{}
	for _, e := range doc.Entries {
		seen[e.Action] = true
	}

	for _, a := range []string{"person.key_add", "person.key_remove", "person.lock",
		"person.unlock", "person.remove", "person.uninvite", "token.delete", "machine.transfer"} {
		if !seen[a] {
			t.Errorf("%s was not audited", a)
		}
	}

	if problems, err := s.Verify(ctx); err != nil || len(problems) > 0 {
		t.Fatal(problems, err)
	}
}

// someOwnerCanLogIn makes random changes to people. An owner who can log in must
// always remain, and locked or removed people must have no session.
func someOwnerCanLogIn(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer s.Close()

	ctx := t.Context()
	names := []string{"a", "b", "c", "d"}
	join(t, s, "a", wire.RoleOwner, "SHA256:a1")

	rapid.Check(t, func(t *rapid.T) {
		for range rapid.IntRange(1, 12).Draw(t, "steps") {
			name := rapid.SampledFrom(names).Draw(t, "name")
			key := fmt.Sprintf("SHA256:%s%d", name, rapid.IntRange(1, 2).Draw(t, "key"))
			c := store.PersonChange{By: Owner, At: Base, PersonName: name}
			switch rapid.IntRange(0, 5).Draw(t, "what") {
			case 0:
				c.Lock = true
			case 1:
				c.Unlock = true
			case 2:
				c.Remove = true
			case 3:
				c.RemoveKey = key
			case 4:
				c.AddKey = &store.Key{Fingerprint: key, Key: "ssh-ed25519 AAAA"}
			default:
				role := rapid.SampledFrom([]string{wire.RoleOwner, wire.RoleMember}).Draw(t, "role")
				inv := secret.New("fi_")
				if err := s.Invite(ctx, store.Invitation{
					InvitedBy:     "person:a",
					Digest:        inv.Digest(),
					InvitedPerson: name,
					Role:          role,
					At:            Base,
					ExpiresAt:     Base.Add(time.Hour),
				}); err != nil {
					continue // a locked person cannot be invited
				}

				l, _ := login(key, inv, Base)
				if _, err := s.Login(ctx, l); err != nil && !errors.Is(err, store.ErrKeyRemoved) {
					t.Fatal(err)
				}
				continue
			}

			s.ChangePerson(ctx, c) // ignore the error: some of the random changes are refused
		}

		all, _, err := s.Persons(ctx, Base)
		if err != nil {
			t.Fatal(err)
		}

		owners := 0
		for _, p := range all {
			if !p.LockedAt.IsZero() && p.SessionCount > 0 {
				t.Fatalf("%s is locked and has %d sessions", p.Name, p.SessionCount)
			}
			if p.Role != wire.RoleOwner || !p.LockedAt.IsZero() || len(p.Keys) == 0 {
				continue
			}
			l, _ := login(p.Keys[0].Fingerprint, secret.Text{}, Base)
			if who, err := s.Login(ctx, l); err != nil || who.Name != p.Name {
				t.Fatal(who, err)
			}
			owners++
		}

		if owners == 0 {
			t.Fatalf("no owner can log in: %+v", all)
		}
	})
}

// claimedKeys tests that nobody can lock out an invited person by registering that person's
// public key as their own first. A key that was already used to log in stays with its owner.
func claimedKeys(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer s.Close()

	ctx := t.Context()
	join(t, s, "dana", wire.RoleOwner, "SHA256:d")
	join(t, s, "mo", wire.RoleMember, "SHA256:m")

	add := change(store.PersonChange{AddKey: &store.Key{Fingerprint: "SHA256:z", Key: "ssh-ed25519 AAAA"}}, "mo")
	if _, err := s.ChangePerson(ctx, add); err != nil {
		t.Fatal(err)
	}

	invited := func(person, key string) (store.Person, error) {
		inv := secret.New("fi_")
		if err := s.Invite(ctx, store.Invitation{
			InvitedBy:     "person:dana",
			Digest:        inv.Digest(),
			InvitedPerson: person,
			Role:          wire.RoleMember,
			At:            Base,
			ExpiresAt:     Base.Add(time.Hour),
		}); err != nil {
			t.Fatal(err)
		}

		l, _ := login(key, inv, Base)
		return s.Login(ctx, l)
	}

	if p, err := invited("zoe", "SHA256:z"); err != nil || p.Name != "zoe" {
		t.Errorf("zoe was logged in as %q, want zoe: %v", p.Name, err)
	}
	if owner, _, err := s.KeyOwner(ctx, "SHA256:z"); err != nil || owner != "zoe" {
		t.Errorf("after zoe logged in, her key belongs to %q, want zoe: %v", owner, err)
	}

	var others *store.OthersKeyError
	if p, err := invited("ola", "SHA256:m"); !errors.As(err, &others) || others.KeyOwner != "mo" || others.InvitedPerson != "ola" {
		t.Errorf("login with ola's invitation and mo's key: %q, %v, want OthersKeyError", p.Name, err)
	}

	add.PersonName, add.AddKey = "dana", &store.Key{Fingerprint: "SHA256:d2", Key: "ssh-ed25519 AAAA"}
	if _, err := s.ChangePerson(ctx, add); err != nil {
		t.Fatal(err)
	}

	if _, err := s.ChangePerson(ctx, change(store.PersonChange{RemoveKey: "SHA256:d"}, "dana")); err != nil {
		t.Fatal(err)
	}
	if _, err := invited("ola", "SHA256:d2"); !errors.Is(err, store.ErrLastOwner) {
		t.Errorf("login that would reassign the last owner's only key: %v, want ErrLastOwner", err)
	}
}

func errorOf[T any](_ T, err error) error { return err }
