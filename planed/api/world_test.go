package api

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/bolt"
	"fleet.example/fleet/planed/store/storetest"
)

// world is an API over a real store, with one principal of each kind.
type world struct {
	t     testing.TB
	api   *API
	h     http.Handler
	clock *storetest.Clock
	path  string // file of the store
	store *bolt.Store
	creds map[string]string // bearer value by kind of principal
	id    string            // a machine of the owner
	key   secret.Text
	mine  string // a machine of the member
}

func newWorld(t testing.TB, policy machine.Policy) *world {
	t.Helper()
	w := &world{
		t:     t,
		clock: storetest.NewClock(time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)),
		creds: map[string]string{"nobody": ""},
		path:  filepath.Join(t.TempDir(), "db"),
	}

	w.start(policy)
	st := w.store
	for _, person := range []string{"owner", "member"} { // in this order, because a golden file contains the audit log
		role := map[string]string{"owner": wire.RoleOwner, "member": wire.RoleMember}[person]
		inv, sess := secret.New("fi_"), secret.New("fs_")
		must(t, st.Invite(t.Context(), store.Invitation{
			InvitedBy:     "local:init",
			Digest:        inv.Digest(),
			InvitedPerson: person,
			Role:          role,
			At:            w.clock.Now(),
			ExpiresAt:     w.clock.Now().Add(time.Hour),
		}))

		_, err := st.Login(t.Context(), store.Login{
			Fingerprint:      "SHA256:" + person,
			Key:              "k",
			Invitation:       inv.Digest(),
			NewSessionDigest: sess.Digest(),
			At:               w.clock.Now(),
			ExpiresAt:        w.clock.Now().Add(sessionLifetime),
		})

		must(t, err)
		w.creds[person] = sess.Reveal()
	}

	for _, sc := range []string{wire.ScopeRead, wire.ScopeRotate, wire.ScopeOrder, wire.ScopeLogs, "all"} {
		scopes := []string{sc}
		if sc == "all" {
			scopes = []string{wire.ScopeRead, wire.ScopeRotate, wire.ScopeOrder, wire.ScopeLogs}
		}

		tok := secret.New("ft_")
		must(t, st.CreateToken(t.Context(), store.Token{
			Name:      sc,
			Owner:     "owner",
			Scopes:    scopes,
			CreatedAt: w.clock.Now(),
			ExpiresAt: w.clock.Now().Add(time.Hour),
		}, tok.Digest(), machine.Requester{AuditActor: "person:owner"}))

		w.creds["token:"+sc] = tok.Reveal()
	}

	w.id, w.key = w.admit("owner")
	w.mine, _ = w.admit("member")
	w.creds["machine"] = w.id + "." + w.key.Reveal()
	return w
}

// start opens the store and creates the API.
func (w *world) start(policy machine.Policy) {
	st, err := bolt.Open(w.path, bolt.Options{Create: true, Now: w.clock.Now})
	must(w.t, err)
	w.t.Cleanup(func() { st.Close() })
	w.store = st
	w.api = New(Config{Store: st, URL: "https://plane.example", CheckInPolicy: policy, Version: "1.0.0", Log: hclog.NewNullLogger(), Now: w.clock.Now,
		MachineCA: anAuthority(w.t), MTLSURL: "https://plane.example:9443"})
	w.h = w.api.Handler()
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// loginAs opens a new session for an existing person.
func (w *world) loginAs(person string) {
	w.t.Helper()
	sess := secret.New("fs_")
	_, err := w.store.Login(w.t.Context(), store.Login{
		Fingerprint:      "SHA256:" + person,
		Key:              "k",
		NewSessionDigest: sess.Digest(),
		At:               w.clock.Now(),
		ExpiresAt:        w.clock.Now().Add(sessionLifetime),
	})
	must(w.t, err)
	w.creds[person] = sess.Reveal()
}

func (w *world) admit(person string) (string, secret.Text) {
	w.t.Helper()
	k := secret.New("fm_")
	a, err := w.store.Admit(w.t.Context(), machine.Admission{
		By:               machine.Requester{AuditActor: "person:" + person, Person: person},
		Installation:     secret.New("").Digest(),
		CredentialDigest: k.Digest(),
	}, w.clock.Now())
	must(w.t, err)
	return a.Row.ID, k
}

func (w *world) do(method, path, bearer, body string, header ...string) *httptest.ResponseRecorder {
	w.t.Helper()
	r := httptest.NewRequest(method, path, strings.NewReader(body))
	if bearer != "" {
		r.Header.Set("Authorization", "Bearer "+bearer)
	}

	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}

	rec := httptest.NewRecorder()
	w.h.ServeHTTP(rec, r)
	matchOpenAPI(w.t, r, body, rec)
	return rec
}

func (w *world) checkIn(id string, k secret.Text, mark, body string) *httptest.ResponseRecorder {
	return w.do("POST", wire.PathCheckIn, id+"."+k.Reveal(), body, wire.HeaderCheckIn, mark)
}
