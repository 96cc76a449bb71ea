package web

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

func TestPageListsOnlyOrdersThatPersonMaySee(t *testing.T) { // R39
	s := newSite(t)
	s.addMember("eve")
	ids := map[string]string{}
	for _, name := range []string{"laptop", "server"} {
		m, err := s.store.Admit(t.Context(), machine.Admission{
			By:               s.by["dana"],
			Installation:     secret.New("").Digest(),
			CredentialDigest: secret.New("fm_").Digest(),
			Name:             name,
		}, s.clock.Now())

		must(t, err)
		ids[name] = m.Row.ID
		for _, by := range []string{"dana", "eve"} {
			sub := &wire.OrderSubmission{
				MachineID:   m.Row.ID,
				ID:          name + "-of-" + by,
				ExpiresAt:   wire.Time{Time: s.clock.Now().Add(time.Hour)},
				SealedOrder: []byte("text"),
			}
			_, _, err := s.store.SubmitOrder(t.Context(), sub, s.by[by], s.clock.Now())
			must(t, err)
		}
	}

	if a := s.browser().do("GET", "/orders", nil); a.StatusCode != http.StatusOK ||
		!strings.Contains(a.body, "fleet web") || strings.Contains(a.body, "laptop") {
		t.Errorf(`GET /orders: got status %v, a.body %q; want status 200, a.body containing "fleet web" and a.body without "laptop"`, a.StatusCode, a.body)
	}

	dana, eve := s.browser(), s.browser()
	dana.signIn("dana")
	eve.signIn("eve")

	for _, c := range []struct {
		b    *browser
		path string
		want []string
	}{
		{dana, "/orders", []string{"laptop-of-dana", "laptop-of-eve", "server-of-dana", "server-of-eve"}},
		{dana, "/orders?machine=" + ids["server"], []string{"server-of-dana", "server-of-eve"}},
		{eve, "/orders", []string{"laptop-of-eve", "server-of-eve"}},
	} {
		a := c.b.do("GET", c.path, nil)
		if n := strings.Count(a.body, `<tr><td class="title">`); a.StatusCode != http.StatusOK || n != len(c.want) {
			t.Errorf("%s has %d orders, want %d: %s", c.path, n, len(c.want), a.body)
		}
		for _, id := range c.want {
			if !strings.Contains(a.body, ">"+id+"</a></td>") {
				t.Errorf("%s does not list %s", c.path, id)
			}
		}
	}

	if a := dana.do("GET", "/orders?machine=<b>", nil); a.StatusCode != http.StatusBadRequest || strings.Contains(a.body, "<b>") {
		t.Errorf(`GET /orders?machine=<b>: got status %v, a.body %q; want status 400 and a.body without "<b>"`, a.StatusCode, a.body)
	}
}

// addMember adds a person who is no owner, and logs them in.
func (s *site) addMember(name string) {
	t := s.t
	inv, sess := secret.New("fi_"), secret.New("fs_")
	must(t, s.store.Invite(t.Context(), store.Invitation{
		InvitedBy:     "local:init",
		Digest:        inv.Digest(),
		InvitedPerson: name,
		Role:          wire.RoleMember,
		At:            s.clock.Now(),
		ExpiresAt:     s.clock.Now().Add(time.Hour),
	}))

	_, err := s.store.Login(t.Context(), store.Login{
		Fingerprint:      "SHA256:" + name,
		Key:              "k",
		Invitation:       inv.Digest(),
		NewSessionDigest: sess.Digest(),
		At:               s.clock.Now(),
		ExpiresAt:        s.clock.Now().Add(time.Hour),
	})

	must(t, err)
	s.by[name] = machine.Requester{AuditActor: "person:" + name, Person: name, SessionDigest: sess.Digest()}
}
