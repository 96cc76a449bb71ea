package web

import (
	"crypto/tls"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/bolt"
	"fleet.example/fleet/planed/store/storetest"
)

// site serves the pages over a real store and TLS, with two persons.
type site struct {
	t     *testing.T
	clock *storetest.Clock
	store *bolt.Store
	pages *Pages
	srv   *httptest.Server
	by    map[string]machine.Requester
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{t: t, clock: storetest.NewClock(time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)), by: map[string]machine.Requester{}}
	var err error
	s.store, err = bolt.Open(filepath.Join(t.TempDir(), "db"), bolt.Options{Create: true, Now: s.clock.Now})
	must(t, err)
	t.Cleanup(func() { s.store.Close() })

	for _, p := range []string{"dana", "mo"} {
		inv, sess := secret.New("fi_"), secret.New("fs_")
		must(t, s.store.Invite(t.Context(), store.Invitation{
			InvitedBy:     "local:init",
			Digest:        inv.Digest(),
			InvitedPerson: p,
			Role:          wire.RoleOwner,
			At:            s.clock.Now(),
			ExpiresAt:     s.clock.Now().Add(time.Hour),
		}))

		_, err := s.store.Login(t.Context(), store.Login{
			Fingerprint:      "SHA256:" + p,
			Key:              "k",
			Invitation:       inv.Digest(),
			NewSessionDigest: sess.Digest(),
			At:               s.clock.Now(),
			ExpiresAt:        s.clock.Now().Add(12 * time.Hour),
		})

		must(t, err)
		s.by[p] = machine.Requester{AuditActor: "person:" + p, Person: p, HasOwnerRole: true, SessionDigest: sess.Digest()}
	}

	mux := http.NewServeMux()
	s.srv = httptest.NewTLSServer(mux)
	t.Cleanup(s.srv.Close)

	s.pages = New(Config{Store: s.store, MachinePolicy: machine.Policy{ConfiguredInterval: 30 * time.Second}, PlaneURL: s.srv.URL, Now: s.clock.Now, Log: hclog.NewNullLogger()})
	for pattern, h := range s.pages.Handlers() {
		mux.Handle(pattern, h)
	}
	mux.Handle("/", s.pages.NotFound())

	return s
}

// browser has its own cookies and follows only the redirects of an approval.
type browser struct {
	*site
	http *http.Client
	jar  http.CookieJar
}

func (s *site) browser() *browser {
	jar, err := cookiejar.New(nil)
	must(s.t, err)
	tr := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: s.srv.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs}}
	s.t.Cleanup(tr.CloseIdleConnections)
	return &browser{s, &http.Client{Transport: tr, Jar: jar, Timeout: 20 * time.Second,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}, jar}
}

type answer struct {
	*http.Response
	body string
}

func (b *browser) do(method, path string, form url.Values, header ...string) answer {
	b.t.Helper()
	req, err := http.NewRequestWithContext(b.t.Context(), method, b.srv.URL+path, strings.NewReader(form.Encode()))
	must(b.t, err)
	if method == "POST" {
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		req.Header.Set("Origin", b.srv.URL)
		req.Header.Set("Sec-Fetch-Site", "same-origin")
	}

	for i := 0; i+1 < len(header); i += 2 {
		if req.Header.Set(header[i], header[i+1]); header[i+1] == "" {
			req.Header.Del(header[i])
		}
	}

	resp, err := b.http.Do(req)
	must(b.t, err)
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	must(b.t, err)
	if to := resp.Header.Get("Location"); strings.HasPrefix(to, pathLook+"?") {
		return b.do("GET", to, nil)
	}
	return answer{resp, string(body)}
}

var tokenField = regexp.MustCompile(`name="token" value="([0-9a-f]{64})"`)

func (a answer) token(t *testing.T) string {
	t.Helper()
	m := tokenField.FindStringSubmatch(a.body)
	if m == nil {
		t.Fatalf("a page without a form: %d %s", a.StatusCode, a.body)
	}
	return m[1]
}

func (s *site) link(person string) secret.Text {
	s.t.Helper()
	l := secret.New("fl_")
	must(s.t, s.store.CreateSignInLink(s.t.Context(), s.by[person], "SHA256:"+person, l.Digest(), s.clock.Now(), s.clock.Now().Add(2*time.Minute)))
	return l
}

// signIn signs in and returns the token for forms.
func (b *browser) signIn(person string) string {
	b.t.Helper()
	link := b.link(person).Reveal()
	offer := b.do("GET", "/web/sign-in?link="+link, nil)
	a := b.do("POST", "/web/sign-in", url.Values{"link": {link}, "token": {offer.token(b.t)}})
	if a.StatusCode != http.StatusSeeOther || a.Header.Get("Location") != "/" {
		b.t.Fatalf("POST /web/sign-in: got status %v, a.body %v; want a 303 redirect to /", a.StatusCode, a.body)
	}
	return b.do("GET", "/approve", nil).token(b.t)
}

func (s *site) waiting(report wire.EnrollReport) string {
	s.t.Helper()
	code := enroll.NewCode()
	d, _, _ := enroll.DigestCode(code)

	must(s.t, s.store.AddEnrollmentRequest(s.t.Context(), d, enroll.Request{
		InstallationDigest: secret.New("").Digest(),
		CredentialDigest:   secret.New("fm_").Digest(),
		PollSecretDigest:   secret.New("fp_").Digest(),
		Report:             enroll.SanitizeReport(report),
		RequestedAt:        s.clock.Now(),
		ExpiresAt:          s.clock.Now().Add(enroll.RequestLifetime),
	}))

	return wire.FormatEnrollCode(code)
}

var box = wire.EnrollReport{Host: "box", Account: "ops", OS: "linux", Arch: "amd64", Version: "1.0.0", Scope: "user"}

func (s *site) machines() (n int, owner string) {
	s.t.Helper()
	must(s.t, s.store.EachMachine(s.t.Context(), func(r *machine.Row) error { n++; owner = r.Owner; return nil }))
	return n, owner
}
