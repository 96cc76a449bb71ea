package storetest

import (
	"errors"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rightschange"
	"fleet.example/fleet/planed/store"
)

// rights attempts every kind of change that a key must vouch for, and returns each attempt's error.
func rights(t testing.TB, s store.Store, by machine.Requester, at time.Time) map[string]error {
	t.Helper()
	ctx := t.Context()
	person := func(name string, c store.PersonChange) error {
		c.By, c.At, c.PersonName = by, at, name
		_, err := s.ChangePerson(ctx, c)
		return err
	}

	session := by
	session.RightsProof = rightschange.Proof{}
	box, err := s.Admit(ctx, machine.Admission{By: session, Installation: secret.New("").Digest(), CredentialDigest: secret.New("fm_").Digest()}, at)
	if err != nil {
		t.Fatal("cannot admit a machine with only a session:", err)
	}

	to := "mo"
	_, transfer := s.EditMachine(ctx, box.Row.ID, store.MachineChange{By: by, At: at, TransferTo: &to})
	name := "t" + secret.New("").Digest().Hex()[:8]

	return map[string]error{
		"add a key":       person("dana", store.PersonChange{AddKey: &store.Key{Fingerprint: "SHA256:" + name, Key: "ssh-ed25519 AAAA"}}),
		"remove a key":    person("dana", store.PersonChange{RemoveKey: "SHA256:spare"}),
		"change a role":   person("eli", store.PersonChange{Role: wire.RoleOperator}),
		"lock a person":   person("mo", store.PersonChange{Lock: true}),
		"unlock a person": person("mo", store.PersonChange{Unlock: true}),
		"remove a person": person("ola", store.PersonChange{Remove: true}),
		"invite": s.Invite(ctx, store.Invitation{InvitedBy: by.AuditActor, InviterSession: by.SessionDigest,
			Proof: by.RightsProof, Digest: secret.New("fi_").Digest(),
			InvitedPerson: "eve", Role: wire.RoleOwner, At: at, ExpiresAt: at.Add(time.Hour)}),
		"create a token": s.CreateToken(ctx, store.Token{
			Name:      name,
			Owner:     "dana",
			Scopes:    []string{"read"},
			CreatedAt: at,
			ExpiresAt: at.Add(time.Hour),
		}, secret.New("ft_").Digest(), by),
		"delete a token": errorOf(s.DeleteToken(ctx, "ci", by, at)),
		"transfer":       transfer,
	}
}

// changesNeedAKey tests that a login session alone is not enough to change access rights (R8).
func changesNeedAKey(t *testing.T, fresh func(*testing.T) Fixture) {
	for name, c := range map[string]struct {
		proof rightschange.Proof
		after time.Duration // time since the login
		want  error         // nil if the change must succeed
	}{
		"a recent login":             {rightschange.Proof{}, time.Minute, nil},
		"an older login":             {rightschange.Proof{}, rightschange.RecentLoginWindow, rightschange.ErrUnsigned},
		"a signature":                {rightschange.Proof{SignerFingerprint: "SHA256:d"}, rightschange.RecentLoginWindow, nil},
		"another person's signature": {rightschange.Proof{SignerFingerprint: "SHA256:m"}, time.Minute, rightschange.ErrUnsigned},
		"an unknown key's signature": {rightschange.Proof{SignerFingerprint: "SHA256:x"}, time.Minute, rightschange.ErrUnsigned},
		"no touch, but one is required": {rightschange.Proof{SignerFingerprint: "SHA256:d", NeedsTouch: true},
			rightschange.RecentLoginWindow, rightschange.ErrTouchRequired},
		"a touch, and one is required": {rightschange.Proof{SignerFingerprint: "SHA256:d", Touched: true, NeedsTouch: true},
			rightschange.RecentLoginWindow, nil},
	} {
		t.Run(name, func(t *testing.T) {
			s := fresh(t).Open(t)
			defer s.Close()

			dana := join(t, s, "dana", wire.RoleOwner, "SHA256:d")
			join(t, s, "mo", wire.RoleMember, "SHA256:m")
			join(t, s, "ola", wire.RoleMember, "SHA256:o")
			join(t, s, "eli", wire.RoleMember, "SHA256:e")
			if _, err := s.ChangePerson(t.Context(), store.PersonChange{
				By:         Owner,
				At:         Base,
				PersonName: "dana",
				AddKey:     &store.Key{Fingerprint: "SHA256:spare", Key: "sk-ssh-ed25519@openssh.com AAAA"},
			}); err != nil {
				t.Fatal(err)
			}

			if err := s.CreateToken(t.Context(), store.Token{
				Name:      "ci",
				Owner:     "dana",
				CreatedAt: Base,
				ExpiresAt: Base.Add(time.Hour),
			}, secret.New("ft_").Digest(), Owner); err != nil {
				t.Fatal(err)
			}

			by := Owner
			by.SessionDigest, by.RightsProof = dana.Digest(), c.proof
			for what, err := range rights(t, s, by, Base.Add(c.after)) {
				if !errors.Is(err, c.want) {
					t.Errorf("%s: %v, want %v", what, err, c.want)
				}
			}
		})
	}
}

// newKeysVouchLater tests that a newly added key can log in at once, but can change access rights only after an
// hour.
func newKeysVouchLater(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer func() { s.Close() }()

	ctx := t.Context()
	join(t, s, "dana", wire.RoleOwner, "SHA256:d")
	add := func(by machine.Requester, fp string, at time.Time) error {
		_, err := s.ChangePerson(ctx, store.PersonChange{By: by, At: at, PersonName: "dana", AddKey: &store.Key{Fingerprint: fp, Key: "ssh-ed25519 AAAA"}})
		return err
	}

	if err := add(Owner, "SHA256:new", Base); err != nil {
		t.Fatal(err)
	}

	s.Close()
	s = f.Open(t) // the key's waiting period must survive a restart
	var young *rightschange.KeyTooNewError
	for _, after := range []time.Duration{time.Minute, rightschange.NewKeyWaitPeriod - 1, rightschange.NewKeyWaitPeriod} {
		l, session := login("SHA256:new", secret.Text{}, Base.Add(after))
		if _, err := s.Login(ctx, l); err != nil {
			t.Fatal("a new key cannot log in:", err)
		}

		by := Owner
		by.SessionDigest = session.Digest()
		for _, key := range []string{"", "SHA256:new"} {
			by.RightsProof.SignerFingerprint = key
			err := add(by, "SHA256:third", Base.Add(after))
			if (after < rightschange.NewKeyWaitPeriod && !errors.As(err, &young)) || (after >= rightschange.NewKeyWaitPeriod && err != nil) {
				t.Errorf("key added %s ago, request signed by %q: %v", after, key, err)
			}
		}
	}

	// A key that was registered through an invitation can authorize changes immediately.
	if err := add(Owner, "SHA256:other", Base); err != nil {
		t.Fatal(err)
	}

	inv := secret.New("fi_")
	if err := s.Invite(ctx, store.Invitation{
		InvitedBy:     "person:dana",
		Digest:        inv.Digest(),
		InvitedPerson: "dana",
		Role:          wire.RoleOwner,
		At:            Base,
		ExpiresAt:     Base.Add(time.Hour),
	}); err != nil {
		t.Fatal(err)
	}

	l, session := login("SHA256:other", inv, Base)
	if _, err := s.Login(ctx, l); err != nil {
		t.Fatal(err)
	}

	by := Owner
	by.SessionDigest = session.Digest()
	if err := add(by, "SHA256:fifth", Base); err != nil {
		t.Error("a key from an invitation does not vouch:", err)
	}
}

// removedKeysStayAway tests that an unlock removes the keys that a thief added, and that an invitation cannot
// restore a removed key.
func removedKeysStayAway(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer s.Close()

	ctx := t.Context()
	join(t, s, "dana", wire.RoleOwner, "SHA256:d")
	join(t, s, "mo", wire.RoleMember, "SHA256:old")
	at := func(n time.Duration) time.Time { return Base.Add(n * time.Hour) }
	do := func(n time.Duration, c store.PersonChange) (store.PersonChangeResult, error) {
		c.By, c.At, c.PersonName = Owner, at(n), "mo"
		return s.ChangePerson(ctx, c)
	}

	for n, fp := range []string{"SHA256:before", "SHA256:thief", "SHA256:mine"} {
		if _, err := do(time.Duration(n+1), store.PersonChange{AddKey: &store.Key{Fingerprint: fp, Key: "ssh-ed25519 AAAA"}}); err != nil {
			t.Fatal(err)
		}
	}

	l, session := login("SHA256:thief", secret.Text{}, at(3))
	if _, err := s.Login(ctx, l); err != nil {
		t.Fatal(err)
	}

	if _, err := do(4, store.PersonChange{Lock: true}); err != nil {
		t.Fatal(err)
	}
	if _, err := do(5, store.PersonChange{Unlock: true, RevokeAddedSince: at(2), KeepKeys: []string{"SHA256:mien"}}); !errors.As(err, new(*store.NoKeyError)) {
		t.Fatal("unlock with an unknown fingerprint in KeepKeys: want NoKeyError, got", err)
	}

	did, err := do(5, store.PersonChange{Unlock: true, RevokeAddedSince: at(2), KeepKeys: []string{"SHA256:mine"}})
	if err != nil || !slices.Equal(did.RevokedKeys, []string{"SHA256:thief"}) {
		t.Fatalf("%+v %v", did, err)
	}

	if _, err := s.Principal(ctx, session.Digest(), at(5)); !errors.Is(err, store.ErrNotFound) {
		t.Error("session of a removed key, want ErrNotFound:", err)
	}

	for fp, want := range map[string]error{"SHA256:old": nil, "SHA256:before": nil, "SHA256:mine": nil, "SHA256:thief": store.ErrLoginRefused} {
		l, _ := login(fp, secret.Text{}, at(5))
		if _, err := s.Login(ctx, l); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", fp, err, want)
		}
	}

	inv := secret.New("fi_")
	if err := s.Invite(ctx, store.Invitation{
		InvitedBy:     "person:dana",
		Digest:        inv.Digest(),
		InvitedPerson: "mo",
		Role:          wire.RoleMember,
		At:            at(5),
		ExpiresAt:     at(9),
	}); err != nil {
		t.Fatal(err)
	}

	l, _ = login("SHA256:thief", inv, at(6))
	if _, err := s.Login(ctx, l); !errors.Is(err, store.ErrKeyRemoved) {
		t.Error("login of a removed key with an invitation, want ErrKeyRemoved:", err)
	}

	if _, err := do(7, store.PersonChange{AddKey: &store.Key{Fingerprint: "SHA256:thief", Key: "ssh-ed25519 AAAA"}}); err != nil {
		t.Error("cannot add a removed key again:", err)
	}

	l, _ = login("SHA256:another", inv, at(7))
	if _, err := s.Login(ctx, l); err != nil {
		t.Error("the refused login used up the invitation:", err)
	}

	// An unlock with Since also revokes the thief's tokens and invitations, even if the person was not locked.
	for n, name := range []string{"old", "new"} {
		k := store.Token{Name: name, Owner: "mo", Scopes: []string{"read"}, CreatedAt: at(7 + time.Duration(n)), ExpiresAt: at(99)}
		if err := s.CreateToken(ctx, k, secret.New("ft_").Digest(), Member); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Invite(ctx, store.Invitation{
		InvitedBy:     "person:mo",
		Digest:        secret.New("fi_").Digest(),
		InvitedPerson: "eve",
		Role:          wire.RoleMember,
		At:            at(8),
		ExpiresAt:     at(99),
	}); err != nil {
		t.Fatal(err)
	}
	did, err = do(9, store.PersonChange{Unlock: true, RevokeAddedSince: at(8)})
	if err != nil || !slices.Equal(did.RevokedTokens, []string{"new"}) || did.VoidedInvitations != 1 || did.EndedSessions != 0 {
		t.Errorf("%+v %v", did, err)
	}
}

// browserEndsWithLogin tests that a browser session never outlives the login session that opened it, and that
// opening many browser sessions does not evict the login session.
func browserEndsWithLogin(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer s.Close()

	ctx := t.Context()
	dana := join(t, s, "dana", wire.RoleOwner, "SHA256:d")
	by := Owner
	by.SessionDigest = dana.Digest()

	open := func(now time.Time) (secret.Text, error) {
		link, web := secret.New("fl_"), secret.New("fw_")
		if err := s.CreateSignInLink(ctx, by, "SHA256:d", link.Digest(), now, now.Add(2*time.Minute)); err != nil {
			t.Fatal(err)
		}
		_, err := s.RedeemSignInLink(ctx, link.Digest(), web.Digest(), now, now.Add(time.Hour))
		return web, err
	}

	for range 70 {
		if _, err := open(Base); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := s.Principal(ctx, dana.Digest(), Base); err != nil {
		t.Fatal("opening many browser sessions evicted the login session:", err)
	}

	end := Base.Add(12 * time.Hour) // when the login session expires
	web, err := open(end.Add(-time.Minute))
	if err != nil {
		t.Fatal(err)
	}

	if _, err := s.BrowserPrincipal(ctx, web.Digest(), end.Add(-1)); err != nil {
		t.Error(err)
	}
	if _, err := s.BrowserPrincipal(ctx, web.Digest(), end); !errors.Is(err, store.ErrNotFound) {
		t.Error("browser session after the login session expired, want ErrNotFound:", err)
	}
	if err := s.Logout(ctx, dana.Digest(), end.Add(-1)); err != nil {
		t.Fatal(err)
	}

	if _, err := s.BrowserPrincipal(ctx, web.Digest(), end.Add(-1)); !errors.Is(err, store.ErrNotFound) {
		t.Error("browser session after the logout, want ErrNotFound:", err)
	}

	late := Owner
	late.SessionDigest = web.Digest()
	if _, err := s.LookUpCode(ctx, secret.New("").Digest(), late, end.Add(-1)); !errors.Is(err, store.ErrSessionEnded) {
		t.Error("request after the browser session ended, want ErrSessionEnded:", err)
	}
}

// thiefEndsNoOtherSession tests that a thief who has stolen one of a person's keys or sessions cannot end the
// sessions and links that the person opens with another key.
func thiefEndsNoOtherSession(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer s.Close()

	ctx := t.Context()
	stolen := join(t, s, "dana", wire.RoleOwner, "SHA256:stolen")
	join(t, s, "dana", wire.RoleOwner, "SHA256:d")

	open := func(key string, at time.Time) secret.Text {
		t.Helper()
		l, session := login(key, secret.Text{}, at)
		if _, err := s.Login(ctx, l); err != nil {
			t.Fatal(err)
		}
		return session
	}

	link := func(session secret.Text) secret.Digest {
		t.Helper()
		by, link := Owner, secret.New("fl_").Digest()
		by.SessionDigest = session.Digest()
		if err := s.CreateSignInLink(ctx, by, "SHA256:d", link, Base, Base.Add(2*time.Minute)); err != nil {
			t.Fatal(err)
		}
		return link
	}

	own := open("SHA256:d", Base)
	ownLink := link(own)
	link(stolen)
	if _, err := s.RedeemSignInLink(ctx, ownLink, secret.New("fw_").Digest(), Base, Base.Add(time.Hour)); err != nil {
		t.Error("a link from another login session was revoked:", err)
	}

	for i := range 70 {
		open("SHA256:stolen", Base.Add(time.Duration(i+1)*time.Second))
	}

	if _, err := s.Principal(ctx, own.Digest(), Base); err != nil {
		t.Error("a session opened with another key was revoked:", err)
	}
	if _, err := s.Principal(ctx, stolen.Digest(), Base); !errors.Is(err, store.ErrNotFound) {
		t.Error("the oldest of 71 sessions opened with one key, want ErrNotFound:", err)
	}
}

// recoveryEvictsThieves tests that planed recover-owner can lock out a thief who
// became an owner.
func recoveryEvictsThieves(t *testing.T, f Fixture) {
	s := f.Open(t)
	defer s.Close()

	ctx := t.Context()
	dana := join(t, s, "dana", wire.RoleOwner, "SHA256:d")
	eve := join(t, s, "eve", wire.RoleOwner, "SHA256:e")
	mo := join(t, s, "mo", wire.RoleMember, "SHA256:m")

	thief := &store.Key{Fingerprint: "SHA256:thief", Key: "ssh-ed25519 AAAA"}
	for _, c := range []store.PersonChange{{AddKey: thief}, {RemoveKey: "SHA256:d"}, {Lock: true}} {
		c.By, c.At, c.PersonName = Owner, Base, "dana"
		if _, err := s.ChangePerson(ctx, c); err != nil {
			t.Fatal(err)
		}
	}

	inv := secret.New("fi_")
	if err := s.Invite(ctx, store.Invitation{
		InvitedBy:          "local:recover-owner",
		Digest:             inv.Digest(),
		InvitedPerson:      "dana",
		Role:               wire.RoleOwner,
		At:                 Base,
		ExpiresAt:          Base.Add(time.Hour),
		LockOutOtherOwners: true,
	}); err != nil {
		t.Fatal(err)
	}

	for name, session := range map[string]secret.Text{"dana": dana, "eve": eve} {
		if _, err := s.Principal(ctx, session.Digest(), Base); !errors.Is(err, store.ErrNotFound) {
			t.Errorf("a session of %s is valid: %v", name, err)
		}
	}

	for _, fp := range []string{"SHA256:thief", "SHA256:e"} {
		l, _ := login(fp, secret.Text{}, Base)
		if _, err := s.Login(ctx, l); !errors.Is(err, store.ErrLoginRefused) {
			t.Errorf("%s can log in: %v", fp, err)
		}
	}

	if _, err := s.Principal(ctx, mo.Digest(), Base); err != nil {
		t.Error("a member was locked:", err)
	}

	l, _ := login("SHA256:d", inv, Base) // the recovery invitation must restore the key that the thief removed
	if who, err := s.Login(ctx, l); err != nil || who.Role != wire.RoleOwner {
		t.Error(who, err)
	}

	if problems, err := s.Verify(ctx); err != nil || len(problems) > 0 {
		t.Error(problems, err)
	}
}
