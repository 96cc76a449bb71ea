package web

import (
	"net/http"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

func TestLimitAppliesToBrowserSession(t *testing.T) { // R46
	s := newSite(t)
	key := store.AccessKey{Fingerprint: "SHA256:board", Key: "k", ViewOnly: true}
	_, err := s.store.ChangePerson(t.Context(), store.PersonChange{
		By:         s.by["dana"],
		At:         s.clock.Now(),
		PersonName: "board",
		Role:       wire.RoleLimited,
		AccessKeys: []store.AccessKey{key},
	})

	must(t, err)
	s.by["board"] = machine.Requester{Person: "board"}
	for user, want := range map[string]int{"mo": http.StatusOK, "board": http.StatusForbidden} {
		b := s.browser()
		b.signIn(user)
		if got := b.do("GET", "/approve", nil).StatusCode; got != want {
			t.Errorf("%s: got status %d, want %d", user, got, want)
		}
	}
}

func TestBrowserSessionIsNoLoginSession(t *testing.T) { // R8
	s := newSite(t)
	now, cookie := s.clock.Now(), secret.New("fw_").Digest()
	_, err := s.store.RedeemSignInLink(t.Context(), s.link("dana").Digest(), cookie, now, now.Add(SessionLifetime))
	must(t, err)

	for name, session := range map[string]secret.Digest{"login": s.by["dana"].SessionDigest, "browser": cookie, "link": s.link("dana").Digest()} {
		if _, err := s.store.Principal(t.Context(), session, now); (err == nil) != (name == "login") {
			t.Errorf("%s, API request: got %v", name, err)
		}
		invitation := store.Invitation{InviterSession: session, Digest: secret.Digest{1}, InvitedPerson: "zoe", Role: wire.RoleOwner, At: now, ExpiresAt: now.Add(SessionLifetime)}
		if err := s.store.Invite(t.Context(), invitation); (err == nil) != (name == "login") {
			t.Errorf("%s, invitation: got %v", name, err)
		}
	}
}
