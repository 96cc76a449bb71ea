package api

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

func TestOperatorManagesMachinesAndNothingElse(t *testing.T) { // R8
	w := newWorld(t, machine.Policy{})
	if rec := w.do("POST", "/v1/persons/member/role", w.creds["owner"], `{"role":"operator"}`); rec.Code != http.StatusOK {
		t.Fatalf("POST /v1/persons/member/role: got status %v, body %v; want status 200", rec.Code, rec.Body)
	}
	session, token := w.creds["member"], secret.New("ft_")
	k := store.Token{Name: "own", Owner: "member", Scopes: []string{wire.ScopeRotate}, CreatedAt: w.clock.Now(), ExpiresAt: w.clock.Now().Add(time.Hour)}
	must(t, w.store.CreateToken(t.Context(), k, token.Digest(), machine.Requester{AuditActor: "person:member"}))

	others := wire.PathMachines + "/" + w.id
	for _, c := range []struct {
		bearer, method, path, body string
		want                       int
	}{
		{session, "POST", others + "/rename", `{"name":"web"}`, http.StatusOK},
		{token.Reveal(), "POST", others + "/requests", `{"kind":"rotate"}`, http.StatusOK},
		{session, "POST", "/v1/persons", `{"name":"eve","role":"member"}`, http.StatusForbidden},
		{session, "POST", "/v1/persons/member/role", `{"role":"owner"}`, http.StatusForbidden},
		{session, "POST", "/v1/persons/owner/lock", "", http.StatusForbidden},
		{session, "DELETE", "/v1/tokens/all", "", http.StatusForbidden},
		{session, "POST", "/v1/rotations/gate", `{"action":"start"}`, http.StatusForbidden},
		{token.Reveal(), "POST", "/v1/rotations/gate", `{"action":"start"}`, http.StatusForbidden},
		{session, "DELETE", others, "", http.StatusOK},
	} {
		if rec := w.do(c.method, c.path, c.bearer, c.body); rec.Code != c.want {
			t.Errorf("%s %s: %d %s, want %d", c.method, c.path, rec.Code, rec.Body, c.want)
		}
	}

	if rec := w.do("GET", wire.PathTokens, session, ""); strings.Contains(rec.Body.String(), `"all"`) {
		t.Error("an operator sees an owner's tokens:", rec.Body)
	}
}

func TestTokenCannotSteerURLOrRoot(t *testing.T) { // R26
	w := newWorld(t, machine.Policy{})
	for _, kind := range []string{wire.MaterialURL, wire.MaterialTrust} {
		rec := w.do("POST", wire.PathRotations+"/"+kind, w.creds["token:all"], `{"action":"leave","leave":["`+w.id+`"]}`)
		if rec.Code != http.StatusForbidden {
			t.Errorf("%s: POST request: got status %d, body %s; want status 403", kind, rec.Code, rec.Body)
		}
	}
}
