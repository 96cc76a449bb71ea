package api

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/restoremark"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rollback"
	"fleet.example/fleet/planed/store"
)

func (w *world) expect(what string, rec *httptest.ResponseRecorder, status int) {
	w.t.Helper()
	if rec.Code != status {
		w.t.Errorf("%s: got %d %s, want %d", what, rec.Code, rec.Body, status)
	}
}

func TestLoginRequiresFreshSignatureByItsKey(t *testing.T) { // R37
	w := newWorld(t, machine.Policy{})
	key, other := w.newUser("dana", wire.RoleOwner), newSoftKey(t)
	login := func(request string) *httptest.ResponseRecorder { return w.do("POST", wire.PathLogin, "", request) }
	valid, late := w.loginRequest(key), w.loginRequest(key)
	w.expect("other URL", login(strings.Replace(valid, "plane.example", "other.example", 1)), http.StatusBadRequest)
	w.expect("other signer", login(strings.Replace(w.loginRequest(other), authorized(other), authorized(key), 1)), http.StatusUnauthorized)
	w.expect("valid", login(valid), http.StatusOK)
	w.clock.Advance(time.Minute)
	w.api.SweepExpired()
	w.expect("repeated", login(valid), http.StatusUnauthorized)
	w.clock.Advance(time.Minute)
	w.expect("expired nonce", login(late), http.StatusUnauthorized)
}

func (w *world) sessionOf(key ssh.Signer) string {
	w.t.Helper()
	rec := w.do("POST", wire.PathLogin, "", w.loginRequest(key))
	w.expect("login", rec, http.StatusOK)
	var session wire.LoginAnswer
	must(w.t, json.Unmarshal(rec.Body.Bytes(), &session))
	return session.SessionToken
}

func TestPermissionsStartAndExpireOnTime(t *testing.T) { // R7, R8
	// Each case returns a request whose status changes when the time is up.
	type request func() *httptest.ResponseRecorder
	const invitation = `{"name":"new","role":"member"}`
	for name, c := range map[string]struct {
		lifetime      time.Duration
		before, after int
		prepare       func(*world) request
	}{
		"session": {12 * time.Hour, http.StatusOK, http.StatusUnauthorized, func(w *world) request {
			session := w.sessionOf(w.newUser("dana", wire.RoleOwner))
			return func() *httptest.ResponseRecorder { return w.do("GET", wire.PathWhoami, session, "") }
		}},
		"token": {time.Minute, http.StatusOK, http.StatusUnauthorized, func(w *world) request {
			token := answer[wire.TokenCreated](w, "owner", "POST", wire.PathTokens, wire.TokenRequest{Name: "ci", Scopes: readScope, ExpiresS: 60})
			return func() *httptest.ResponseRecorder { return w.do("GET", wire.PathWhoami, token.Secret, "") }
		}},
		"login signature": {10 * time.Minute, http.StatusOK, http.StatusForbidden, func(w *world) request {
			return func() *httptest.ResponseRecorder { return w.do("POST", wire.PathPersons, w.creds["owner"], invitation) }
		}},
		"added key": {time.Hour, http.StatusForbidden, http.StatusOK, func(w *world) request {
			key := newSoftKey(w.t)
			answer[wire.PersonChanged](w, "owner", "POST", wire.PathPersons+"/owner/keys", wire.KeyRequest{PublicKey: authorized(key)})
			return func() *httptest.ResponseRecorder { return w.do("POST", wire.PathPersons, w.sessionOf(key), invitation) }
		}},
		"code": {10 * time.Minute, http.StatusOK, http.StatusNotFound, func(w *world) request {
			random := func() string { return secret.New("").Digest().Hex() }
			asked := wire.EnrollRequest{InstallationDigest: random(), CredentialDigest: random(), PollSecretDigest: random()}
			body := `{"code":"` + answer[wire.EnrollAnswer](w, "nobody", "POST", wire.PathEnroll, asked).Code + `"}`
			return func() *httptest.ResponseRecorder {
				return w.do("POST", wire.PathEnrollmentLook, w.creds["owner"], body)
			}
		}},
		"twenty wrong codes": {time.Hour, http.StatusTooManyRequests, http.StatusNotFound, func(w *world) request {
			guess := func() *httptest.ResponseRecorder {
				return w.do("POST", wire.PathEnrollmentLook, w.creds["owner"], `{"code":"x"}`)
			}
			for range 20 {
				w.expect("wrong code", guess(), http.StatusNotFound)
			}
			return guess
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, machine.Policy{})
			send := c.prepare(w)
			w.clock.Advance(c.lifetime - time.Second)
			w.expect("a second early", send(), c.before)
			w.clock.Advance(time.Second)
			w.expect("on time", send(), c.after)
		})
	}
}

func TestTokensAndInvitationsHaveMaximumLifetime(t *testing.T) { // R8
	w := newWorld(t, machine.Policy{})
	for extra, status := range []int{http.StatusOK, http.StatusBadRequest} {
		token := fmt.Sprintf(`{"name":"ci","scopes":["read"],"expires_s":%d}`, 366*86400+extra)
		w.expect(token, w.do("POST", wire.PathTokens, w.creds["owner"], token), status)
		invitation := fmt.Sprintf(`{"name":"new","role":"member","expires_s":%d}`, 30*86400+extra)
		w.expect(invitation, w.do("POST", wire.PathPersons, w.creds["owner"], invitation), status)
	}
}

func TestRestoredPlaneServesOnlyMachinesAndInvitedKey(t *testing.T) { // R54
	w := newWorld(t, machine.Policy{ConfiguredInterval: time.Minute})
	former, invited := w.newUser("mo", wire.RoleOwner), newSoftKey(t)
	invite := secret.New("fi_")
	w.api.RestoreMark = restoremark.ForDataDir(t.TempDir())
	must(t, w.api.RestoreMark.Set(restoremark.State{SecretDigest: invite.Digest().Hex()}))
	answer[wire.RestoreState](w, "nobody", "POST", wire.PathRestore, wire.RestoreClaim{InviteSecret: invite.Reveal(), PublicKey: authorized(invited), PersonName: "dana"})

	session := w.sessionOf(invited)
	w.expect("machine", w.checkIn(w.id, w.key, "instance=a; seq=1", "{}"), http.StatusOK)
	w.expect("user of the backup", w.do("POST", wire.PathLogin, "", w.loginRequest(former)), http.StatusConflict)
	for _, path := range []string{wire.PathOrders, wire.PathBatches, wire.PathTokens, wire.PathWebLinks} {
		w.expect(path, w.do("POST", path, session, ""), http.StatusConflict)
	}

	w.expect("unlock", w.do("DELETE", wire.PathRestore, session, ""), http.StatusOK)
	w.sessionOf(former)
}

func TestDeletedMachineIsRevokedOnEveryRoute(t *testing.T) { // R22, R23
	w := newWorld(t, machine.Policy{ConfiguredInterval: time.Minute})
	w.checkIn(w.id, w.key, "instance=a; seq=1", "{}")
	w.expect("deletion", w.do("DELETE", wire.PathMachines+"/"+w.id, w.creds["owner"], ""), http.StatusOK)
	body := fmt.Sprintf(`{"generation":2,"digest":%q,"state":"running","csr":%q}`, secret.New("").Digest().Hex(), aRequest(t))
	for bearer, status := range map[string]int{w.creds["machine"]: http.StatusGone, w.id + ".wrong": http.StatusUnauthorized} {
		for _, path := range []string{wire.PathCheckIn, wire.PathRotate, wire.PathCertificate, wire.PathOrderClaim, wire.PathOrderRenew, wire.PathOrderState} {
			w.expect(path, w.do("POST", strings.Replace(path, "{id}", "job", 1), bearer, body, wire.HeaderCheckIn, "instance=a; seq=2"), status)
		}
		w.expect("shared settings", w.do("GET", wire.PathMaterial+"/gate/1", bearer, ""), status)
	}
}

// failingStore fails wherever a caller is authenticated.
type failingStore struct {
	store.Store
	err error
}

func (s failingStore) CheckIn(context.Context, store.CheckIn) (store.CheckInResult, error) {
	return store.CheckInResult{}, s.err
}

func (s failingStore) Principal(context.Context, secret.Digest, time.Time) (store.Principal, error) {
	return store.Principal{}, s.err
}

func TestStoreErrorIsNoRejection(t *testing.T) { // R22
	w := newWorld(t, machine.Policy{ConfiguredInterval: time.Minute})
	for _, err := range []error{store.ErrStorage, store.ErrBusy, store.ErrClosed, store.ErrEnrollmentsFull, context.DeadlineExceeded} {
		w.api.Store = failingStore{w.store, err}
		for _, rec := range []*httptest.ResponseRecorder{w.checkIn(w.id, w.key, "instance=a; seq=1", "{}"), w.do("GET", wire.PathWhoami, w.creds["owner"], "")} {
			if rec.Code != http.StatusServiceUnavailable || rec.Header().Get("Retry-After") == "" {
				t.Errorf("%v: got %d %v, want 503 with Retry-After", err, rec.Code, rec.Header())
			}
		}
	}
}

func TestOnlyCurrentCertificateIdentifiesMTLSMachine(t *testing.T) { // R27
	w := newWorld(t, machine.Policy{ConfiguredInterval: time.Minute})
	w.checkIn(w.id, w.key, "instance=a; seq=1", "{}")
	answer[wire.Machine](w, "owner", "POST", wire.PathMachines+"/"+w.id+"/requests", wire.AskRequest{Kind: "rotate", CredentialKind: wire.KindMTLS})
	own := wire.CertificateRequest{CSR: aRequest(t)}
	leaf, err := ca.DecodeCert([]byte(answer[wire.CertificateAnswer](w, "machine", "POST", wire.PathCertificate, own).ChainPEM))
	must(t, err)
	if now := w.clock.Now(); now.Sub(leaf.NotBefore) != time.Hour || leaf.NotAfter.Sub(now) != 8*time.Hour {
		t.Errorf("a certificate issued at %v is valid from %v to %v", now, leaf.NotBefore, leaf.NotAfter)
	}

	send := func(path string, state *tls.ConnectionState) *httptest.ResponseRecorder {
		w.clock.Advance(time.Minute)
		r := httptest.NewRequest("POST", path, strings.NewReader(fmt.Sprintf(`{"csr":%q}`, aRequest(t))))
		r.Header.Set("Authorization", "Bearer "+w.creds["machine"])
		r.Header.Set(wire.HeaderCheckIn, "instance=a; seq=2")
		r.TLS = state
		rec := httptest.NewRecorder()
		w.h.ServeHTTP(rec, r)
		return rec
	}

	verifiedAs := func(c *x509.Certificate) *tls.ConnectionState {
		return &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{c}}}
	}
	expired, otherKey := *leaf, *leaf
	expired.NotAfter = w.clock.Now()
	otherKey.RawSubjectPublicKeyInfo = []byte("other")
	key, err := ca.ParseCertRequest(own.CSR)
	must(t, err)

	_, otherMachine, err := anAuthority(t).IssueMachineCert(key, w.mine, w.clock.Now(), leaf.NotAfter)
	must(t, err)
	for _, path := range []string{wire.PathCheckIn, wire.PathCertificate} {
		w.expect(path, send(path, verifiedAs(leaf)), http.StatusOK)
		for name, state := range map[string]*tls.ConnectionState{
			"token alone":   nil,
			"unverified":    {PeerCertificates: []*x509.Certificate{leaf}},
			"expired":       verifiedAs(&expired),
			"other key":     verifiedAs(&otherKey),
			"other machine": verifiedAs(otherMachine),
		} {
			w.expect(path+", "+name, send(path, state), http.StatusUnauthorized)
		}
	}

	w.clock.Advance(30 * 24 * time.Hour)
	answer[wire.CertificateAnswer](w, "machine", "POST", wire.PathCertificate, own)
}

func TestReceiptRevealsLostChange(t *testing.T) { // R55
	current, behind := newWorld(t, machine.Policy{}), newWorld(t, machine.Policy{})
	for _, w := range []*world{current, behind} {
		w.api.RollbackDetector = &rollback.Detector{Store: w.store, ReceiptMACKey: []byte("key"), Log: w.api.Log}
	}

	receiptFor := func(who, path, body string) string {
		rec := current.do("POST", path, current.creds[who], body, wire.HeaderCheckIn, "instance=a; seq=1", wire.HeaderReceipt, wire.NoReceipt)
		return rec.Header().Get(wire.HeaderReceipt)
	}
	if receiptFor("nobody", wire.PathChallenge, "") != "" {
		t.Error("an unknown caller gets a receipt")
	}

	before := receiptFor("machine", wire.PathCheckIn, "{}")
	after := receiptFor("owner", wire.PathMachines+"/"+current.id+"/rename", `{"name":"web"}`)
	if before == "" || after == before {
		t.Errorf("got receipts %q and %q, want a new one after a change", before, after)
	}

	for w, want := range map[*world]bool{current: false, behind: true} {
		w.do("GET", wire.PathWhoami, w.creds["owner"], "", wire.HeaderReceipt, after)
		if got := answer[wire.Overview](w, "owner", "GET", wire.PathOverview, nil).StoreRollback; (got != nil) != want {
			t.Errorf("got rollback %+v, want one: %t", got, want)
		}
	}
}

func TestRefusedLoginLogsNoAddress(t *testing.T) { // R18
	w := newWorld(t, machine.Policy{})
	var log strings.Builder
	w.api.Log = hclog.New(&hclog.LoggerOptions{Output: &log})
	w.do("POST", wire.PathLogin, "", w.loginRequest(newSoftKey(t)))
	if log.Len() == 0 || strings.Contains(log.String(), "192.0.2.1") {
		t.Errorf("got log %q", log.String())
	}
}

func TestUserGetsDocumentedShareOfPlane(t *testing.T) { // R19
	w := newWorld(t, machine.Policy{})
	session, who := secret.New("fs_").Digest(), store.Principal{Person: "dana", LoginKeyFingerprint: "k"}
	all := changeQuotaBuckets(session, who)
	for _, c := range []struct {
		of              quotaBucket
		machines, burst int
	}{{all[0], 0, 10_000}, {all[0], 5000, 20_000}, {all[2], 0, 200_000}} {
		q := changeRateLimiter{now: w.clock.Now}
		if wait := q.charge(c.burst+1, c.machines, []quotaBucket{c.of}); wait != time.Second {
			t.Errorf("change %d waits %v, want a second", c.burst+1, wait)
		}
	}

	if got := w.api.callerConcurrencyLimits(session, who)[2].maxConcurrent; got != w.api.MaxConcurrentPerClass/16 {
		t.Errorf("a user gets %d of %d requests", got, w.api.MaxConcurrentPerClass)
	}
	if got := w.api.incomingBodies.budgetBytes; got != 16<<20 {
		t.Errorf("incomplete bodies share %d bytes", got)
	}
}

func TestOneApprovalAdmitsOneDevice(t *testing.T) { // R7
	w := newWorld(t, machine.Policy{})
	for credential, want := range map[secret.Digest]string{w.key.Digest(): w.id, {1}: ""} {
		got, err := w.store.FindAdmittedMachine(t.Context(), w.row(w.id).InstallationDigest, credential)
		if err != nil || got.Machine != want {
			t.Errorf("got %+v, %v; want machine %q", got, err, want)
		}
	}
}
