package web

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/store"
)

func FuzzForms(f *testing.F) {
	f.Add("token=1&code=ABCD-EFGH&decision=approve", "x")
	f.Add("%zz;;&code=%00", "__Host-fleet=\xff")
	f.Fuzz(func(t *testing.T, form, cookie string) {
		p := New(Config{Store: nobody{}, PlaneURL: "https://plane", Now: time.Now, Log: hclog.NewNullLogger()})
		mux := http.NewServeMux()
		for pattern, h := range p.Handlers() {
			mux.Handle(pattern, h)
		}

		for _, path := range []string{"/approve/look", "/approve/decide", "/web/sign-in", "/web/sign-out"} {
			r := httptest.NewRequest("POST", path, strings.NewReader(form))
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			r.Header.Set("Cookie", cookie)
			rec := httptest.NewRecorder()
			mux.ServeHTTP(rec, r)
			if rec.Code != 401 && rec.Code != 403 {
				t.Errorf("%s: form without a session: got status %d, want status 401 or 403", path, rec.Code)
			}
		}
	})
}

// nobody is a store without sessions. Its other methods panic.
type nobody struct{ Store }

func (nobody) BrowserPrincipal(context.Context, secret.Digest, time.Time) (store.Principal, error) {
	return store.Principal{}, store.ErrNotFound
}
