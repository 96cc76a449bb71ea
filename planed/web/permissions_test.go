package web

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// The kinds of visitor. All but the unauthenticated one signed in while they still could.
const (
	fullUsers   = "owner operator member "
	activeUsers = fullUsers + "limited viewer "
	anyVisitor  = activeUsers + "locked removed expired stranger"
)

// pagePermissions says who is served by each route. In a path, ME stands for the visitor. The machine and the batch
// of-dana belong to another user.
var pagePermissions = []struct{ route, path, shows, allowed string }{
	{"GET /web/style.css", "/web/style.css", "body", anyVisitor},
	{"GET /{$}", "/", pathSignOut, activeUsers},
	{"GET /machines", "/machines", "till-7", activeUsers},
	{"GET /machines/{id}", "/machines/MACHINE", "till-7", activeUsers},
	{"GET /releases", "/releases", pathSignOut, activeUsers},
	{"GET /orders", "/orders", "of-ME", activeUsers},
	{"GET /orders", "/orders", "of-dana", "owner operator limited viewer"},
	{"GET /batches", "/batches", "of-ME", activeUsers},
	{"GET /batches", "/batches", "of-dana", "owner operator limited viewer"},
	{"GET /batches/{submitter}/{id}", "/batches/ME/of-ME", "till-7", activeUsers},
	{"GET /batches/{submitter}/{id}", "/batches/dana/of-dana", "till-7", "owner operator limited viewer"},
	{"GET /audit", "/audit", "dana", fullUsers},
	{"GET /persons", "/persons", "dana", fullUsers},
	{"GET /approve", "/approve", pathLook, fullUsers},
	{"GET /approve/look", "/approve/look", pathLook, fullUsers},
	{"GET /approve/decide", "/approve/decide", pathLook, fullUsers},
	{"POST /approve/look", "/approve/look", "Is this your machine?", fullUsers},
	{"POST /approve/decide", "/approve/decide", "Admitted", fullUsers},
	{"POST /web/sign-out", "/web/sign-out", "You are signed out", activeUsers},
	{"GET /web/sign-in", "/web/sign-in?link=LINK", `name="link"`, activeUsers},
	{"POST /web/sign-in", "/web/sign-in", "", activeUsers},
}

func TestEveryPageHasPermissions(t *testing.T) {
	routes := New(Config{}).Handlers()
	for _, p := range pagePermissions {
		delete(routes, p.route)
	}
	for route := range routes {
		t.Errorf("%s has no row in pagePermissions", route)
	}
}

func TestPagePermissions(t *testing.T) { // R8, R39, R46
	for kind := range strings.FieldsSeq(anyVisitor) {
		t.Run(kind, func(t *testing.T) {
			s := newSite(t)
			id := s.admit("till-7", "prod")
			s.addMember(kind)
			s.submitAs("dana", id)
			s.submitAs(kind, id)

			b, token, link := s.visitAs(kind)
			words := strings.NewReplacer("MACHINE", id, "ME", kind, "LINK", link)
			form := url.Values{"token": {token}, "link": {link}, "code": {s.waiting(box)}, "decision": {"approve"}}

			for _, p := range pagePermissions {
				if p.route == "POST /web/sign-in" { // any valid link yields a token for this form
					form.Set("token", b.do("GET", "/web/sign-in?link="+s.link("mo").Reveal(), nil).token(t))
				}

				method, _, _ := strings.Cut(p.route, " ")
				a := b.do(method, words.Replace(p.path), form)
				got := a.StatusCode < http.StatusBadRequest && strings.Contains(a.body, words.Replace(p.shows))
				if want := slices.Contains(strings.Fields(p.allowed), kind); got != want {
					t.Errorf("%s %s, %q: got status %d and served = %v, want %v", method, p.path, p.shows, a.StatusCode, got, want)
				}
			}
		})
	}
}

// submitAs submits the batch of-USER.
func (s *site) submitAs(user, machineID string) {
	now := s.clock.Now()
	order := wire.OrderSubmission{MachineID: machineID, ID: "of-" + user, ExpiresAt: wire.Time{Time: now.Add(time.Hour)}, SealedOrder: []byte("text")}
	_, err := s.store.SubmitBatch(s.t.Context(), &wire.BatchSubmission{BatchID: order.ID, Size: 1, Orders: []wire.OrderSubmission{order}}, s.by[user], now)
	must(s.t, err)
}

// visitAs turns the member with this name into that kind of visitor. It returns a form token and an unused sign-in link.
func (s *site) visitAs(kind string) (b *browser, token, link string) {
	change := func(c store.PersonChange) {
		c.By = s.by["dana"]
		c.At = s.clock.Now()
		c.PersonName = kind
		_, err := s.store.ChangePerson(s.t.Context(), c)
		must(s.t, err)
	}

	b = s.browser()
	key := store.AccessKey{Fingerprint: "SHA256:" + kind, Key: "k", ViewOnly: kind == "viewer"}
	switch kind {
	case "stranger":
		return b, "", "unknown"
	case "owner", "operator":
		change(store.PersonChange{Role: kind})
	case "expired":
		key.Until = s.clock.Now().Add(time.Second)
		fallthrough
	case "limited", "viewer":
		change(store.PersonChange{Role: wire.RoleLimited, AccessKeys: []store.AccessKey{key}})
	}

	now := s.clock.Now()
	login := store.Login{Fingerprint: key.Fingerprint, Key: key.Key, NewSessionDigest: secret.New("fs_").Digest(), At: now, ExpiresAt: now.Add(time.Hour)}
	_, err := s.store.Login(s.t.Context(), login) // a new role ends the earlier session
	must(s.t, err)
	s.by[kind] = machine.Requester{Person: kind, SessionDigest: login.NewSessionDigest}
	token = b.signIn(kind)
	link = s.link(kind).Reveal()

	switch kind {
	case "locked":
		change(store.PersonChange{Lock: true})
	case "removed":
		change(store.PersonChange{RemoveKey: key.Fingerprint})
	}
	s.clock.Advance(time.Minute)
	return b, token, link
}
