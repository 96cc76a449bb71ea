package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// opened returns the paths behind the gate that a value opens.
func (w *world) opened(value secret.Text, bearer string) (paths []string) {
	for _, rt := range Routes {
		if rt.Caller.needsGateToken() && w.do(rt.Method, rt.Path, bearer, "{", wire.HeaderGate, value.Reveal()).Code != http.StatusUnauthorized {
			paths = append(paths, rt.Path)
		}
	}
	return paths
}

func TestJoinTokenOfImageOpensOnlyJoining(t *testing.T) { // R26
	w, _, _ := gatedWorld(t)
	token := secret.New(wire.JoinTokenPrefix)
	request := fmt.Sprintf(`{"digest":%q,"name":"kiosk","key":"k"}`, token.Digest().Hex())
	own := wire.PathJoinTokens + "/" + token.Digest().Hex()

	joining := []string{wire.PathRotate, wire.PathEnrollImage}
	for _, step := range []struct {
		method, path, by, body string
		status                 int
		opens                  []string
	}{
		{"POST", wire.PathJoinTokens, "owner", strings.Replace(request, "kiosk", "a b", 1), http.StatusBadRequest, nil},
		{"POST", wire.PathJoinTokens, "owner", request, http.StatusOK, joining},
		{"POST", wire.PathJoinTokens, "member", request, http.StatusConflict, joining},
		{"DELETE", own, "member", "", http.StatusForbidden, joining},
		{"DELETE", own, "owner", "", http.StatusOK, nil},
	} {
		rec := w.do(step.method, step.path, w.creds[step.by], step.body)
		if opens := w.opened(token, w.creds["machine"]); rec.Code != step.status || !slices.Equal(opens, step.opens) {
			t.Errorf("%+v: got %d %s, and the token opens %v", step, rec.Code, rec.Body, opens)
		}
	}
}

func TestJoinTokenOfAdmissionServesOneMachineUntilItExpires(t *testing.T) { // R26
	w, _, _ := gatedWorld(t)
	token, credential := secret.New(wire.JoinTokenPrefix), secret.New("fm_")
	rec := w.do("POST", wire.PathMachines, w.creds["member"], admitBody(credential, `60,"join_token_digest":"`+token.Digest().Hex()+`"`))
	var answer wire.AdmitAnswer
	must(t, json.Unmarshal(rec.Body.Bytes(), &answer))
	if !answer.JoinTokenAccepted || answer.GateToken != nil {
		t.Fatalf("want a join token in place of the gate token, got %s", rec.Body)
	}

	bearer := answer.Machine + "." + credential.Reveal()
	if opens := w.opened(token, bearer); !slices.Equal(opens, []string{wire.PathRotate}) {
		t.Errorf("the token opens %v", opens)
	}

	if opens := w.opened(token, w.creds["machine"]); opens != nil {
		t.Errorf("the token opens %v for another machine", opens)
	}

	w.clock.Advance(time.Minute)
	if opens := w.opened(token, bearer); opens != nil {
		t.Errorf("the expired token opens %v", opens)
	}
}

func TestJobLearnsOfTokenEnd(t *testing.T) {
	const day = 24 * time.Hour
	w := newWorld(t, machine.Policy{ConfiguredInterval: time.Minute})
	value := secret.New("ft_")
	token := store.Token{Name: "cron", Owner: "owner", Scopes: []string{"read", "rotate"}, CreatedAt: w.clock.Now(), ExpiresAt: w.clock.Now().Add(30 * day)}
	must(t, w.store.CreateToken(t.Context(), token, value.Digest(), machine.Requester{AuditActor: "person:owner"}))

	for _, step := range []struct {
		later  time.Duration
		status int
		warned bool
	}{{16*day - time.Second, http.StatusOK, false}, {time.Second, http.StatusOK, true}, {14 * day, http.StatusUnauthorized, true}} {
		w.clock.Advance(step.later)
		rec := w.do("GET", wire.PathWhoami, value.Reveal(), "")
		if warned := strings.Contains(rec.Header().Get(wire.HeaderTokenEnds), `["read","rotate"]`); rec.Code != step.status || warned != step.warned {
			t.Errorf("%+v: got %d %v", step, rec.Code, rec.Header())
		}
	}
}
