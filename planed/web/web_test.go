package web

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/store"
)

// All pages are compared with golden files.
func TestApproveMachineInBrowser(t *testing.T) { // R7, R8
	s := newSite(t)
	b := s.browser()
	show := func(name string, a answer, status int) answer {
		t.Helper()
		if a.StatusCode != status {
			t.Fatalf("%s: got status %d, a.body %s; want status %v", name, a.StatusCode, a.body, status)
		}
		got := tokenField.ReplaceAllString(a.body, `name="token" value="…"`)
		got = regexp.MustCompile(`fl_[\w-]{43}`).ReplaceAllString(got, "fl_…")
		got = regexp.MustCompile(`m_[a-z2-7]{26}`).ReplaceAllString(got, "m_…")
		got = regexp.MustCompile(`\b[0-9A-Z]{4}-[0-9A-Z]{4}\b`).ReplaceAllString(strings.ReplaceAll(got, "ABCD-EFGH", "abcd-efgh"), "CODE-CODE")
		golden.Text(t, name, got)
		return a
	}

	show("signed-out", b.do("GET", "/approve", nil), 200)
	link := s.link("dana").Reveal()
	offer := show("sign-in", b.do("GET", "/web/sign-in?link="+link, nil), 200)
	b.do("POST", "/web/sign-in", url.Values{"link": {link}, "token": {offer.token(t)}})
	token := show("code", b.do("GET", "/approve", nil), 200).token(t)
	show("wrong-code", b.do("POST", "/approve/look", url.Values{"token": {token}, "code": {"0000-0000"}}), 404)

	code := s.waiting(box)
	show("review", b.do("POST", "/approve/look", url.Values{"token": {token}, "code": {strings.ToLower(code)}}), 200)
	if n, _ := s.machines(); n != 0 {
		t.Fatal("looking admitted it")
	}

	admitted := show("admitted", b.do("POST", "/approve/decide", url.Values{"token": {token}, "code": {code}, "decision": {"approve"}}), 200)
	if n, owner := s.machines(); n != 1 || owner != "dana" {
		t.Fatalf("machines: got %v, owner %q; want 1 machine owned by dana", n, owner)
	}

	if a := b.do("POST", "/approve/decide", url.Values{"token": {token}, "code": {code}, "decision": {"approve"}}); a.body != admitted.body {
		t.Error("the repeated approval has another result:", a.body)
	}

	show("denied", b.do("POST", "/approve/decide", url.Values{"token": {token}, "code": {s.waiting(box)}, "decision": {"deny"}}), 200)
	if a := b.do("POST", "/approve/decide", url.Values{"token": {token}, "code": {s.waiting(box)}, "decision": {"maybe"}}); a.StatusCode != 400 {
		t.Errorf("POST /approve/decide: got status %v, want 400", a.StatusCode)
	}

	show("signed-out-now", b.do("POST", "/web/sign-out", url.Values{"token": {token}}), 200)
	if a := b.do("POST", "/approve/look", url.Values{"token": {token}, "code": {code}}); a.StatusCode != 401 {
		t.Error("the session is still valid after signing out:", a.StatusCode)
	}

	if n, _ := s.machines(); n != 1 {
		t.Errorf("machines: got %v, want 1", n)
	}

	doc, err := s.store.Audit(t.Context(), store.AuditFilter{})
	must(t, err)
	seen := ""
	for _, e := range doc.Entries {
		seen += e.Actor + " " + e.Action + "\n"
	}

	for _, want := range []string{
		"person:dana person.web_link\n",
		"person:dana person.web_login\n",
		"person:dana enroll.approve\n",
		"person:dana enroll.deny\n",
		"person:dana person.logout\n",
	} {
		if !strings.Contains(seen, want) {
			t.Errorf("not audited: %s", want)
		}
	}
}

// A form without the token of this session, or from another site, does nothing.
// This includes signing in.
func TestForeignFormsAreRefused(t *testing.T) {
	s := newSite(t)
	victim, attacker := s.browser(), s.browser()
	token, others := victim.signIn("dana"), attacker.signIn("mo")

	code := s.waiting(box)
	for name, c := range map[string]struct {
		token  string
		header []string
	}{
		"no token":              {"", nil},
		"another's token":       {others, nil},
		"a made-up one":         {strings.Repeat("0", 64), nil},
		"another site":          {token, []string{"Origin", "https://evil.example", "Sec-Fetch-Site", "cross-site"}},
		"a site of the domain":  {token, []string{"Origin", s.srv.URL, "Sec-Fetch-Site", "same-site"}},
		"an opaque origin":      {token, []string{"Origin", "null", "Sec-Fetch-Site", ""}},
		"another site, no meta": {token, []string{"Origin", "https://evil.example", "Sec-Fetch-Site", ""}},
	} {
		for _, path := range []string{"/approve/look", "/approve/decide", "/web/sign-out"} {
			a := victim.do("POST", path, url.Values{"token": {c.token}, "code": {code}, "decision": {"approve"}}, c.header...)
			if a.StatusCode != http.StatusForbidden || strings.Contains(a.body, "ops") {
				t.Errorf(`%s, %s: POST request: got status %d, want status 403 and a.body without "ops"`, name, path, a.StatusCode)
			}
		}
	}

	if n, _ := s.machines(); n != 0 {
		t.Fatal("a foreign form admitted a machine")
	}

	// Old browsers do not send the origin of a form. Then only the token counts.
	if a := victim.do("POST", "/approve/look", url.Values{"token": {token}, "code": {code}}, "Origin", "", "Sec-Fetch-Site", ""); a.StatusCode != 200 {
		t.Errorf("POST /approve/look: got status %v, want 200", a.StatusCode)
	}

	// An attacker cannot sign the victim's browser in to the attacker's account.
	link := s.link("mo").Reveal()
	foreign := attacker.do("GET", "/web/sign-in?link="+link, nil).token(t)
	fresh := s.browser()
	for _, token := range []string{foreign, ""} {
		if a := fresh.do("POST", "/web/sign-in", url.Values{"link": {link}, "token": {token}}); a.StatusCode != http.StatusForbidden || len(a.Cookies()) > 0 {
			t.Error("signed in by a foreign form:", a.StatusCode)
		}
	}

	own := fresh.do("GET", "/web/sign-in?link="+link, nil).token(t)
	if a := fresh.do("POST", "/web/sign-in", url.Values{"link": {link}, "token": {own}},
		"Origin", "https://evil.example"); a.StatusCode != http.StatusForbidden {
		t.Errorf("POST /web/sign-in: got status %v, want status 403", a.StatusCode)
	}

	if a := fresh.do("POST", "/web/sign-in", url.Values{"link": {link}, "token": {own}}); a.StatusCode != http.StatusSeeOther {
		t.Error("the link was used up by forms that did nothing:", a.StatusCode)
	}
}

// If an attacker plants a session cookie before the victim signs in, the victim still gets a new session, which the
// attacker does not know. All cookies are restricted to this host.
func TestSignInAlwaysCreatesNewSession(t *testing.T) {
	s := newSite(t)
	b := s.browser()
	at, err := url.Parse(s.srv.URL)
	must(t, err)
	known := secret.New("fw_").Reveal()
	b.jar.SetCookies(at, []*http.Cookie{{Name: cookieSession, Value: known, Path: "/", Secure: true}})
	b.signIn("dana")

	var got string
	for _, c := range b.jar.Cookies(at) {
		if c.Name == cookieSession {
			got = c.Value
		}
	}

	if got == known || !strings.HasPrefix(got, "fw_") {
		t.Fatal("the prepared session was used")
	}

	thief := s.browser()
	thief.jar.SetCookies(at, []*http.Cookie{{Name: cookieSession, Value: known, Path: "/", Secure: true}})
	if a := thief.do("GET", "/approve", nil); strings.Contains(a.body, "Signed in as") {
		t.Error("the known cookie is signed in")
	}

	link := s.link("dana").Reveal()
	offer := thief.do("GET", "/web/sign-in?link="+link, nil)
	a := thief.do("POST", "/web/sign-in", url.Values{"link": {link}, "token": {offer.token(t)}})
	for _, c := range append(offer.Cookies(), a.Cookies()...) {
		if !strings.HasPrefix(c.Name, "__Host-") || !c.Secure || !c.HttpOnly || c.SameSite != http.SameSiteStrictMode || c.Path != "/" || c.Domain != "" {
			t.Errorf("cookie: got %+v, want a secure, HTTP-only, same-site __Host- cookie", c)
		}
	}
}

// Opening a link does not use it up, because mail scanners open links too.
func TestLinkWorksOnceAndExpires(t *testing.T) {
	s := newSite(t)
	b := s.browser()
	link := s.link("dana").Reveal()

	var token string
	for _, method := range []string{"GET", "HEAD", "GET"} {
		a := b.do(method, "/web/sign-in?link="+link, nil)
		if a.StatusCode != 200 {
			t.Fatalf("got method %v, status %v; want status 200", method, a.StatusCode)
		}
		if method == "GET" {
			token = a.token(t)
		}
	}

	use := func(link, token string) int {
		return b.do("POST", "/web/sign-in", url.Values{"link": {link}, "token": {token}}).StatusCode
	}
	if got := use(link, token); got != http.StatusSeeOther {
		t.Fatalf("use(link, token): got %v, want status http.StatusSeeOther", got)
	}

	dead := map[string]string{"used": link, "unknown": secret.New("fl_").Reveal(), "none": ""}
	dead["replaced"] = s.link("mo").Reveal()
	s.link("mo")
	dead["expired"] = s.link("dana").Reveal()
	s.clock.Advance(2 * time.Minute)

	pages := map[string]string{}
	for name, l := range dead {
		a := b.do("GET", "/web/sign-in?link="+l, nil)
		if a.StatusCode != 404 {
			t.Errorf("%s: GET request: got status %d, want 404", name, a.StatusCode)
		}
		pages[a.body] = name
		// The invalid link must also be refused with the form token from a valid link.
		good := s.link("mo").Reveal()
		if got := use(l, b.do("GET", "/web/sign-in?link="+good, nil).token(t)); got != 404 {
			t.Errorf("%s: use: got %d, want 404", name, got)
		}
	}

	if len(pages) != 1 {
		t.Errorf("dead links are told apart: %v", pages)
	}

	// The API does not accept links or browser sessions, and the pages do not
	// accept login sessions or links as browser sessions.
	for _, d := range []secret.Digest{s.by["dana"].SessionDigest, secret.FromString(s.link("dana").Reveal()).Digest()} {
		if _, err := s.store.BrowserPrincipal(t.Context(), d, s.clock.Now()); err == nil {
			t.Error("a program's session or a link opens the pages")
		}
	}

	at, _ := url.Parse(s.srv.URL)
	b.signIn("dana")
	if len(b.jar.Cookies(at)) == 0 {
		t.Fatal("signing in set no cookie")
	}
	for _, c := range b.jar.Cookies(at) {
		if _, err := s.store.Principal(t.Context(), secret.FromString(c.Value).Digest(), s.clock.Now()); err == nil {
			t.Error("a browser's session opens the API")
		}
	}

	if _, err := s.store.Principal(t.Context(), s.link("dana").Digest(), s.clock.Now()); err == nil {
		t.Error("a link opens the API")
	}
}

// Locking a person also invalidates that person's sign-in links.
func TestLockEndsBrowserSession(t *testing.T) { // R8
	s := newSite(t)
	b := s.browser()
	token, code, link := b.signIn("dana"), s.waiting(box), s.link("dana").Reveal()
	if _, err := s.store.ChangePerson(t.Context(), store.PersonChange{By: s.by["mo"], At: s.clock.Now(), PersonName: "dana", Lock: true}); err != nil {
		t.Fatal(err)
	}

	if a := b.do("POST", "/approve/decide", url.Values{"token": {token}, "code": {code}, "decision": {"approve"}}); a.StatusCode != 401 {
		t.Errorf("POST /approve/decide: got status %v, want 401", a.StatusCode)
	}
	if a := b.do("GET", "/web/sign-in?link="+link, nil); a.StatusCode != 404 {
		t.Errorf("GET request: got status %v, want 404", a.StatusCode)
	}

	c := s.browser()
	token = c.signIn("mo")
	s.clock.Advance(SessionLifetime)
	if a := c.do("POST", "/approve/decide", url.Values{"token": {token}, "code": {code}, "decision": {"approve"}}); a.StatusCode != 401 {
		t.Error("the session did not expire:", a.StatusCode)
	}

	if n, _ := s.machines(); n != 0 {
		t.Errorf("machines: got %v, want 0", n)
	}
}

var (
	forms  = regexp.MustCompile(`<form [^>]*action="([^"]*)"`)
	inline = regexp.MustCompile(`(?i)<script|<iframe|<img|\son[a-z]+\s*=|\sstyle\s*=|javascript:|https?://`)
)

// Every page, including errors, must forbid frames and scripts and load nothing
// from other sites. Redirects and forms must stay on this plane.
func TestPagesCannotBeFramedOrInjected(t *testing.T) {
	s := newSite(t)
	b := s.browser()
	evil := wire.EnrollReport{
		Host:    `"><script>alert(1)</script>`,
		Account: `<img src=x onerror=alert(1)>`,
		OS:      `javascript:alert(1)`,
		Arch:    `' onload='x`,
		Version: "https://evil.example/",
	}

	token := b.signIn("dana")
	code := s.waiting(evil)
	answers := map[string]answer{
		"start":      b.do("GET", "/approve?next=https://evil.example&code="+url.QueryEscape(`"><script>`), nil),
		"signed out": s.browser().do("GET", "/approve?next=//evil.example", nil),
		"review":     b.do("POST", "/approve/look?next=//evil.example", url.Values{"token": {token}, "code": {code}, "next": {"https://evil.example"}}),
		"wrong code": b.do("POST", "/approve/look", url.Values{"token": {token}, "code": {`"><script>alert(1)</script>`}}),
		"no token":   b.do("POST", "/approve/look", url.Values{"code": {code}}),
		"dead link":  b.do("GET", "/web/sign-in?link="+url.QueryEscape(`"><script>alert(1)</script>`), nil),
		"offer":      b.do("GET", "/web/sign-in?link="+s.link("mo").Reveal()+"&next=https://evil.example", nil),
		"not found":  b.do("GET", "/nowhere", nil),
		"style":      b.do("GET", "/web/style.css", nil),
	}

	link := s.link("dana").Reveal()
	offer := b.do("GET", "/web/sign-in?link="+link, nil)
	answers["signed in"] = b.do("POST", "/web/sign-in?next=https://evil.example",
		url.Values{"link": {link}, "token": {offer.token(t)}, "next": {"https://evil.example"}})

	for name, a := range answers {
		for k, want := range map[string]string{
			"Content-Security-Policy": contentSecurityPolicy, "X-Frame-Options": "DENY", "X-Content-Type-Options": "nosniff",
			"Referrer-Policy": "same-origin", "Cache-Control": "no-store", "Cross-Origin-Opener-Policy": "same-origin",
		} {
			if got := a.Header.Get(k); got != want {
				t.Errorf("%s: %s is %q", name, k, got)
			}
		}

		if l := a.Header.Get("Location"); l != "" && l != "/" {
			t.Errorf("%s: redirected to %s", name, l)
		}

		shown := a.body
		if name == "review" { // this page must show what the machine reported, as escaped text
			for _, text := range []string{"&lt;script&gt;", "&lt;img", "javascript:alert(1)", "&#39; onload=&#39;x", "https://evil.example/"} {
				if !strings.Contains(shown, text) {
					t.Errorf("the review lacks %s: %s", text, shown)
				}
			}
			shown = regexp.MustCompile(`(?s)<dl>.*?</dl>`).ReplaceAllString(shown, "")
		}

		if m := inline.FindString(shown); m != "" && name != "style" {
			t.Errorf("%s: page: got %q, want no such markup", name, m)
		}

		for _, f := range forms.FindAllStringSubmatch(a.body, -1) {
			if !strings.HasPrefix(f[1], "/") || strings.HasPrefix(f[1], "//") {
				t.Errorf("%s: a form leads to %s", name, f[1])
			}
		}
	}

	if strings.Contains(contentSecurityPolicy, "unsafe") || strings.Contains(contentSecurityPolicy, "script") {
		t.Errorf(`got policy %q, want text without "unsafe" and without "script"`, contentSecurityPolicy)
	}
}

func TestPageIsSameForAllInvalidCodes(t *testing.T) { // R7
	s := newSite(t)
	b := s.browser()
	expired := s.waiting(box)
	s.clock.Advance(enroll.RequestLifetime)
	token := b.signIn("dana")

	used, denied := s.waiting(box), s.waiting(box)
	for code, d := range map[string]string{used: "approve", denied: "deny"} {
		if a := b.do("POST", "/approve/decide", url.Values{"token": {token}, "code": {code}, "decision": {d}}); a.StatusCode != 200 {
			t.Fatalf("POST /approve/decide: got status %v, want 200", a.StatusCode)
		}
	}

	b = s.browser() // the browser that has used a code gets its result again
	token = b.signIn("dana")
	seen := map[string][]string{}
	for name, code := range map[string]string{"expired": expired, "used": used, "denied": denied, "unknown": enroll.NewCode(), "no code": "hello"} {
		a := b.do("POST", "/approve/look", url.Values{"token": {token}, "code": {code}})
		a.Header.Del("Date")
		a.Header.Del("Content-Length") // the page repeats the code
		k := fmt.Sprint(a.StatusCode, a.Header, strings.Replace(a.body, `value="`+code+`"`, "", 1))
		seen[k] = append(seen[k], name)
	}

	if len(seen) != 1 {
		t.Errorf("codes are told apart: %v", seen)
	}

	for i := 5; ; i++ {
		a := b.do("POST", "/approve/look", url.Values{"token": {token}, "code": {enroll.NewCode()}})
		if a.StatusCode == http.StatusTooManyRequests {
			if i != enroll.MaxWrongCodes || a.Header.Get("Retry-After") == "" {
				t.Errorf("limited after %d codes", i)
			}
			break
		}
		if i > enroll.MaxWrongCodes {
			t.Fatal("codes are not limited")
		}
	}

	if a := b.do("POST", "/approve/look", url.Values{"token": {token}, "code": {s.waiting(box)}}); a.StatusCode != http.StatusTooManyRequests {
		t.Error("over the limit, a correct code gets another answer:", a.StatusCode)
	}
}

func TestPagesCannotApproveWithRequireTouch(t *testing.T) {
	s := newSite(t)
	s.pages.RequireKeyTouch = true
	b := s.browser()
	token, code := b.signIn("dana"), s.waiting(box)
	a := b.do("POST", "/approve/look", url.Values{"token": {token}, "code": {code}})
	if strings.Contains(a.body, `value="approve"`) || !strings.Contains(a.body, "fleet approve "+code) {
		t.Errorf("POST /approve/look: got %q, want a fleet approve command instead of a button", a.body)
	}

	if a := b.do("POST", "/approve/decide", url.Values{"token": {token}, "code": {code}, "decision": {"approve"}}); a.StatusCode != http.StatusForbidden {
		t.Errorf("POST /approve/decide: got status %v, want status 403", a.StatusCode)
	}
	if n, _ := s.machines(); n != 0 {
		t.Errorf("machines: got %v, want 0", n)
	}
	if a := b.do("POST", "/approve/decide", url.Values{"token": {token}, "code": {code}, "decision": {"deny"}}); a.StatusCode != 200 {
		t.Errorf("POST /approve/decide: got status %v, want 200", a.StatusCode)
	}
}

func TestDecisionsOfBrowserSessionAreLimited(t *testing.T) {
	s := newSite(t)
	var asked string
	s.pages.ChargeApprovalRateLimit = func(_ secret.Digest, who store.Principal) time.Duration { asked = who.Person; return time.Second }
	b := s.browser()
	token, code := b.signIn("dana"), s.waiting(box)
	a := b.do("POST", "/approve/decide", url.Values{"token": {token}, "code": {code}, "decision": {"approve"}})
	if n, _ := s.machines(); a.StatusCode != http.StatusTooManyRequests || a.Header.Get("Retry-After") == "" || n != 0 || asked != "dana" {
		t.Errorf("status %d, %d machines, asked about %q", a.StatusCode, n, asked)
	}
}

// unread is the connection of a browser that does not read its page.
type unread struct {
	*httptest.ResponseRecorder
	writes chan<- struct{}
	end    <-chan struct{}
}

func (u unread) Write(p []byte) (int, error) {
	u.writes <- struct{}{}
	<-u.end
	return len(p), nil
}

func TestSlowReadersKeepNobodyElseOut(t *testing.T) {
	s := newSite(t)
	dana, mo := s.browser(), s.browser()
	mo.signIn("mo")
	at, err := url.Parse(s.srv.URL)
	must(t, err)

	writes := make(chan struct{})
	for _, cookies := range [][]*http.Cookie{nil, mo.jar.Cookies(at)} {
		for range maxConcurrent {
			r := httptest.NewRequest("GET", "/machines", nil)
			for _, c := range cookies {
				r.AddCookie(c)
			}
			go s.srv.Config.Handler.ServeHTTP(unread{httptest.NewRecorder(), writes, t.Context().Done()}, r) // ends with the test
			<-writes
		}
	}

	dana.signIn("dana")
	if own, other := mo.do("GET", "/machines", nil).StatusCode, dana.do("GET", "/machines", nil).
		StatusCode; own != http.StatusServiceUnavailable || other != http.StatusOK {
		t.Errorf("the slow reader gets status %d, and another person %d", own, other)
	}
}

func TestPagesFitPhones(t *testing.T) {
	s := newSite(t)
	b := s.browser()
	b.signIn("dana")

	page, style := b.do("GET", "/approve", nil).body, b.do("GET", "/web/style.css", nil).body
	for _, want := range []string{`<html lang="en">`, `name="viewport" content="width=device-width, initial-scale=1"`,
		`<label for="code">`, `id="code"`, `autocapitalize="characters"`, `autocomplete="off"`} {
		if !strings.Contains(page, want) {
			t.Errorf("the page lacks %s", want)
		}
	}

	for _, want := range []string{"min-height: 3rem", "max-width: 32rem",
		"overflow-wrap: anywhere", "font: 17px", "prefers-color-scheme: dark", ":focus-visible"} {
		if !strings.Contains(style, want) {
			t.Errorf("the stylesheet lacks %s", want)
		}
	}

	if len(page)+len(style) > 8<<10 {
		t.Errorf("page and stylesheet are %d bytes", len(page)+len(style))
	}
}
