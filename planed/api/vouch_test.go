package api

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rightschange"
)

func newSoftKey(t testing.TB) ssh.Signer {
	t.Helper()
	_, private, err := ed25519.GenerateKey(rand.Reader)
	must(t, err)
	k, err := ssh.NewSignerFromKey(private)
	must(t, err)
	return k
}

func (w *world) nonce() string {
	w.t.Helper()
	var ch wire.ChallengeAnswer
	must(w.t, json.Unmarshal(w.do("POST", wire.PathChallenge, "", "").Body.Bytes(), &ch))
	return ch.Nonce
}

// sign returns the header value with a signature over a change.
func (w *world) sign(k ssh.Signer, method, path, body string) string {
	w.t.Helper()
	nonce := w.nonce()
	sig, err := sshsig.Sign(bytes.NewReader(wire.ChangeTextToSign(nonce, w.api.URL, wire.NewAccessChange(method, path, []byte(body)))),
		k, sshsig.HashSHA512, wire.NamespaceChange)
	must(w.t, err)
	return wire.ChangeSignature{Nonce: nonce, Signature: sig.Marshal()}.String()
}

// loginRequest returns the body of a login.
func (w *world) loginRequest(k ssh.Signer) string {
	w.t.Helper()
	nonce := w.nonce()
	sig, err := sshsig.Sign(bytes.NewReader(wire.LoginTextToSign(nonce, w.api.URL)), k, sshsig.HashSHA512, wire.NamespaceLogin)
	must(w.t, err)
	b, err := json.Marshal(wire.LoginRequest{Nonce: nonce, PlaneURL: w.api.URL, PublicKey: authorized(k), Signature: string(sshsig.Armor(sig))})
	must(w.t, err)
	return string(b)
}

func codeOf(rec *httptest.ResponseRecorder) string {
	var e wire.Error
	json.Unmarshal(rec.Body.Bytes(), &e)
	return e.Error.Code
}

// The test reads the table of routes, so a new route must be added to one of the lists. // R8
func TestOldSessionChangesNoRights(t *testing.T) {
	changes := map[string]string{ // routes that change rights, each with a valid body
		"POST /v1/persons":                             `{"name":"new","role":"owner"}`,
		"DELETE /v1/persons/{name}":                    ``,
		"POST /v1/persons/{name}/lock":                 ``,
		"POST /v1/persons/{name}/role":                 `{"role":"operator"}`,
		"POST /v1/persons/{name}/access":               `{"role":"operator","keys":[{"public_key":"` + aKey + `"}]}`,
		"POST /v1/persons/{name}/unlock":               ``,
		"POST /v1/persons/{name}/unlock-since":         `{"since":"2026-01-01T00:00:00Z"}`,
		"POST /v1/persons/{name}/keys":                 `{"public_key":"` + aKey + `"}`,
		"DELETE /v1/persons/{name}/keys/{fingerprint}": ``,
		"POST /v1/tokens":                              `{"name":"new","scopes":["read"],"expires_s":60}`,
		"DELETE /v1/tokens/{name}":                     ``,
		"POST /v1/machines/{id}/transfer":              `{"to":"member"}`,
	}

	others := map[string]string{
		"POST /v1/enrollments/look":                "it shows a waiting machine",
		"POST /v1/enrollments/approve":             "it gives access to no existing machine; see --require-touch",
		"POST /v1/enrollments/deny":                "it gives no right",
		"POST /v1/machines":                        "it gives access to no existing machine; see --require-touch",
		"POST /v1/web/links":                       "the browser session ends with the login session",
		"POST /v1/logout":                          "it ends a right",
		"POST /v1/deletions":                       "it gives no right",
		"POST /v1/resolve":                         "it only reads",
		"POST /v1/backup/opt-out":                  "it only silences a warning",
		"POST /v1/events":                          "it only reads",
		"DELETE /v1/restore":                       "only a key that has come with the invitation of the restore has a session",
		"DELETE /v1/machines/{id}":                 "it gives no right",
		"POST /v1/machines/{id}/rename":            "it gives no right",
		"POST /v1/machines/{id}/labels":            "it gives no right",
		"POST /v1/machines/{id}/requests":          "the machine creates its own credential",
		"POST /v1/orders":                          "the machine checks the signature of the order itself",
		"POST /v1/orders/dismissals":               "it changes no result and no right",
		"POST /v1/orders/stops":                    "the machine checks the signature of the stop itself",
		"POST /v1/join-tokens":                     "a join token admits nothing",
		"DELETE /v1/join-tokens/{digest}":          "it gives no right",
		"POST /v1/orders/support":                  "it only reads",
		"POST /v1/batch-lookup":                    "it only reads",
		"POST /v1/batches":                         "the machine checks the signature of the order itself",
		"POST /v1/batches/{submitter}/{id}/cancel": "it gives no right",
		"POST /v1/orders/{machine}/{id}/cancel":    "it gives no right",
		"POST /v1/rotations/{kind}":                "a person signs a new URL or root; a new gate token proves no identity",
	}

	for _, rt := range Routes {
		name := rt.Method + " " + rt.Path
		body, changesRights := changes[name]
		if !changesRights {
			if others[name] == "" && rt.Method != http.MethodGet && !rt.Caller.handlerAuthenticates() {
				t.Errorf("%s: this test does not say whether it changes rights", name)
			}
			continue
		}

		w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
		person := "member"
		if strings.Contains(rt.Path, "/tokens/") {
			person = "read"
		}

		path := strings.NewReplacer("{id}", w.id, "{name}", person, "{fingerprint}", "SHA256:member").Replace(rt.Path)
		w.clock.Advance(rightschange.RecentLoginWindow)
		rec := w.do(rt.Method, path, w.creds["owner"], body)
		if rec.Code != http.StatusForbidden || codeOf(rec) != wire.CodeSignatureRequired ||
			!strings.Contains(rec.Body.String(), `"hint":"fleet login https://plane.example"`) {
			t.Errorf("%s: old session: got status %d, body %s; want 403 requiring a signature, with a hint to log in", name, rec.Code, rec.Body)
		}

		w.loginAs("owner") // do what the hint says
		if rec := w.do(rt.Method, path, w.creds["owner"], body); rec.Code != http.StatusOK && rec.Code != http.StatusConflict {
			t.Errorf("%s after a login: %d %s", name, rec.Code, rec.Body)
		}
	}
}

// A signature by a key of the same person allows one change. // R37
func TestSignatureAllowsOneChange(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	own, others := newSoftKey(t), newSoftKey(t)
	w.giveKey("owner", own)
	w.giveKey("member", others)
	w.clock.Advance(rightschange.NewKeyWaitPeriod)
	young := newSoftKey(t)
	w.giveKey("owner", young)

	const body, other = `{"name":"new","scopes":["read"],"expires_s":60}`, `{"name":"new","scopes":["rotate"],"expires_s":60}`
	send := func(header string) *httptest.ResponseRecorder {
		return w.do("POST", wire.PathTokens, w.creds["owner"], body, wire.HeaderSignature, header)
	}

	good := w.sign(own, "POST", wire.PathTokens, body)
	for name, c := range map[string]struct{ header, code string }{
		"another body":          {w.sign(own, "POST", wire.PathTokens, other), wire.CodeSignatureRequired},
		"another path":          {w.sign(own, "POST", wire.PathPersons, body), wire.CodeSignatureRequired},
		"another method":        {w.sign(own, "DELETE", wire.PathTokens, body), wire.CodeSignatureRequired},
		"another person's key":  {w.sign(others, "POST", wire.PathTokens, body), wire.CodeSignatureRequired},
		"an unknown key":        {w.sign(newSoftKey(t), "POST", wire.PathTokens, body), wire.CodeSignatureRequired},
		"a key that is new":     {w.sign(young, "POST", wire.PathTokens, body), wire.CodeForbidden},
		"another nonce":         {w.nonce() + good[strings.Index(good, " "):], wire.CodeSignatureRequired},
		"a header without form": {"x", wire.CodeBadRequest},
	} {
		if rec := send(c.header); rec.Code == http.StatusOK || codeOf(rec) != c.code {
			t.Errorf("%s: send(c.header): got status %d, body %s; want status other than 200 and code %v", name, rec.Code, rec.Body, c.code)
		}
	}

	if rec := send(good); rec.Code != http.StatusOK {
		t.Fatalf("send(good): got status %v, body %v; want status 200", rec.Code, rec.Body)
	}
	if log := w.do("GET", wire.PathAudit, w.creds["owner"], "").
		Body.String(); !strings.Contains(log, `"signed_by":"`+ssh.FingerprintSHA256(own.PublicKey())+`"`) {
		t.Error("the audit log does not name the key")
	}
	if rec := send(good); codeOf(rec) != wire.CodeSignatureRequired {
		t.Error("a signature was used twice:", rec.Code, rec.Body)
	}

	fp := wire.PathPersons + "/owner/keys/" + url.PathEscape(ssh.FingerprintSHA256(young.PublicKey()))
	if rec := w.do("DELETE", fp, w.creds["owner"], "", wire.HeaderSignature, w.sign(own, "DELETE", fp, "")); rec.Code != http.StatusOK {
		t.Error("a path with escapes:", rec.Code, rec.Body)
	}
}

func TestOneSignatureTransfersManyMachines(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	own := newSoftKey(t)
	w.giveKey("owner", own)
	w.clock.Advance(rightschange.NewKeyWaitPeriod)
	const body = `{"to":"member"}`
	path := func(id string) string { return wire.PathMachines + "/" + id + "/transfer" }
	header := w.sign(own, "POST", path(w.id), body)

	second, _ := w.admit("owner")
	for _, id := range []string{w.id, second} {
		if rec := w.do("POST", path(id), w.creds["owner"], body, wire.HeaderSignature, header); rec.Code != http.StatusOK {
			t.Errorf("POST request: got status %v, body %v; want status 200", rec.Code, rec.Body)
		}
	}

	if rec := w.do("POST", path(second), w.creds["owner"], `{"to":"owner"}`, wire.HeaderSignature, header); codeOf(rec) != wire.CodeSignatureRequired {
		t.Error("the signature allows a transfer to another person:", rec.Code, rec.Body)
	}
}

// With RequireTouch, changes of rights need a touch too. Otherwise, a thief with a software
// key of the person could register a key that signs as if it was touched.
func TestChangesOfRightsRequireTouch(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	w.api.RequireTouch = true
	soft, untouched, hard := newSoftKey(t), newSK(t, "ed25519", 0), newSK(t, "ed25519", 1)
	w.giveKey("owner", soft)
	w.clock.Advance(rightschange.NewKeyWaitPeriod)
	add := func(k, by ssh.Signer) *httptest.ResponseRecorder {
		const path = wire.PathPersons + "/owner/keys"
		body := `{"public_key":"` + authorized(k) + `"}`
		return w.do("POST", path, w.creds["owner"], body, wire.HeaderSignature, w.sign(by, "POST", path, body))
	}

	if rec := add(hard, soft); rec.Code != http.StatusOK {
		t.Fatal("a person without a security key cannot add one:", rec.Code, rec.Body)
	}

	w.giveKey("owner", untouched)
	w.clock.Advance(rightschange.NewKeyWaitPeriod)
	for name, by := range map[string]ssh.Signer{"a software key": soft, "a key that was not touched": untouched} {
		if rec := add(newSoftKey(t), by); rec.Code != http.StatusForbidden {
			t.Errorf("%s: add: got status %d, body %s; want status 403", name, rec.Code, rec.Body)
		}
	}

	if rec := add(newSoftKey(t), hard); rec.Code != http.StatusOK {
		t.Errorf("add: got status %v, body %v; want status 200", rec.Code, rec.Body)
	}

	// For ten minutes after a login with a touch, changes of rights need no further touch.
	for k, want := range map[ssh.Signer]int{soft: http.StatusForbidden, hard: http.StatusOK} {
		var a wire.LoginAnswer
		must(t, json.Unmarshal(w.do("POST", wire.PathLogin, "", w.loginRequest(k)).Body.Bytes(), &a))
		if rec := w.do("POST", wire.PathPersons, a.SessionToken, `{"name":"new","role":"owner"}`); rec.Code != want {
			t.Errorf("after a login with %s: %d %s", k.PublicKey().Type(), rec.Code, rec.Body)
		}
	}
}

// Unauthenticated callers cannot keep a person out, neither with wrong logins from the person's own
// address nor with valid signatures by unknown keys.
func TestUnauthenticatedCallersLockNobodyOut(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	own, attacker := newSoftKey(t), newSoftKey(t)
	w.giveKey("owner", own)
	early := w.loginRequest(attacker)

	limited := 0
	for range 50 {
		if rec := w.do("POST", wire.PathLogin, "", early); rec.Code == http.StatusTooManyRequests {
			limited++
		} else if rec.Code != http.StatusUnauthorized {
			t.Fatalf("POST PathLogin: got status %v, body %v; want status 401", rec.Code, rec.Body)
		}
		// The attacker can send the person's public key, because it is no secret.
		forged := strings.Replace(early, authorized(attacker), authorized(own), 1)
		w.do("POST", wire.PathLogin, "", forged)
	}

	if limited == 0 {
		t.Error("a stranger is never asked to wait")
	}
	if rec := w.do("POST", wire.PathLogin, "", w.loginRequest(own)); rec.Code != http.StatusOK {
		t.Error("a valid login is refused for what others did:", rec.Code, rec.Body)
	}

	// The plane must have stored nothing about the unknown key, not even the used nonce.
	w.giveKey("member", attacker)
	if rec := w.do("POST", wire.PathLogin, "", early); rec.Code != http.StatusOK {
		t.Error("the nonce of an unknown key was stored:", rec.Code, rec.Body)
	}
}

func TestMembersSeeOnlyTheirOwnTokens(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	if rec := w.do("POST", wire.PathTokens, w.creds["member"], `{"name":"mine","scopes":["read"],"expires_s":60}`); rec.Code != http.StatusOK {
		t.Fatalf("POST PathTokens: got status %v, body %v; want status 200", rec.Code, rec.Body)
	}

	for who, want := range map[string]map[string]bool{"owner": {"owner": true, "member": true}, "member": {"owner": false, "member": true}} {
		var all wire.Persons
		must(t, json.Unmarshal(w.do("GET", wire.PathPersons, w.creds[who], "").Body.Bytes(), &all))
		for _, p := range all.Persons {
			var one wire.Person
			must(t, json.Unmarshal(w.do("GET", wire.PathPersons+"/"+p.Name, w.creds[who], "").Body.Bytes(), &one))
			if (len(p.TokenNames) > 0) != want[p.Name] || len(one.TokenNames) != len(p.TokenNames) || p.TokenNames == nil {
				t.Errorf("%s sees the tokens %v and %v of %s", who, p.TokenNames, one.TokenNames, p.Name)
			}
		}
	}
}
