package web

import (
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"

	"fleet.example/fleet/planed/store"
)

// countAudited returns how often the audit log has an action.
func (s *site) countAudited(action string) (n int) {
	s.t.Helper()
	log, err := s.store.Audit(s.t.Context(), store.AuditFilter{})
	must(s.t, err)
	for _, e := range log.Entries {
		if e.Action == action {
			n++
		}
	}
	return n
}

func TestRepeatedDecisionShowsFirstResult(t *testing.T) { // R7
	s := newSite(t)
	b := s.browser()
	token := b.signIn("dana")
	for decision, other := range map[string]string{"approve": "deny", "deny": "approve"} {
		form := url.Values{"token": {token}, "code": {s.waiting(box)}, "decision": {decision}, "name": {"till-" + decision}}
		var taps [4]answer
		var all sync.WaitGroup
		for i := range taps {
			all.Go(func() { taps[i] = b.do("POST", pathDecide, form) })
		}
		all.Wait()

		form.Set("decision", other)
		b.do("POST", pathDecide, form).shows(t, http.StatusConflict, "because you had already")
		form.Del("decision")
		for _, a := range append(taps[:], b.do("POST", pathLook, form)) {
			if a.StatusCode != http.StatusOK || a.body != taps[0].body {
				t.Errorf("%s: got status %d and another page: %s", decision, a.StatusCode, a.body)
			}
		}
	}

	if n, _ := s.machines(); n != 1 || s.countAudited("person.wrong_code") != 0 {
		t.Errorf("got %d machines and %d wrong codes, want 1 and 0", n, s.countAudited("person.wrong_code"))
	}
}

func TestReviewURLWorksOnlyInItsSession(t *testing.T) { // R7
	s := newSite(t)
	b := s.browser()
	token := b.signIn("dana")
	review := b.do("POST", pathLook, url.Values{"token": {token}, "code": {s.waiting(box)}}).Request.URL.RequestURI()
	b.do("GET", review, nil).shows(t, http.StatusOK, "Is this your machine?")

	for _, a := range []answer{
		s.signedIn("mo").do("GET", review, nil),
		b.do("GET", review+"&error=call+this+number", nil),
		b.do("GET", pathLook+"?code=0000-0001", nil),
	} {
		a.shows(t, http.StatusOK, "Approve a machine Code on the machine")
	}
	if n := s.countAudited("person.wrong_code"); n != 0 {
		t.Errorf("a link caused %d wrong guesses", n)
	}

	long := b.do("POST", pathLook, url.Values{"token": {token}, "code": {"Q1BV-TDN8-7Q2M-X9TA-04RW-NE5C-K3VD"}})
	if long.Request.URL.RawQuery != "" {
		t.Errorf("the long code led to %s", long.Request.URL)
	}
}

func TestCodeFieldForgivesMistakes(t *testing.T) {
	s := newSite(t)
	b := s.browser()
	token := b.signIn("dana")
	look := func(code string) answer { return b.do("POST", pathLook, url.Values{"token": {token}, "code": {code}}) }

	look("\u00a0 "+s.waiting(box)+" \n").shows(t, http.StatusOK, "Is this your machine?")
	for range 2 {
		if a := look("0000-0001"); !strings.Contains(a.body, `value="0000-0001"`) {
			t.Errorf("the field has lost the code: %s", a.body)
		}
	}
	if n := s.countAudited("person.wrong_code"); n != 1 {
		t.Errorf("one wrong code counted %d times", n)
	}

	if a := look("Q1BV-TDN8-7Q2M-X9TA-04RW-NE5C-K3VD"); strings.Contains(a.body, "K3VD") {
		t.Error("the page repeats the long code")
	}
}

func TestOnlySameBrowserCanRepeatSignIn(t *testing.T) { // R8
	s := newSite(t)
	b, other := s.browser(), s.browser()
	link := s.link("dana").Reveal()
	address := "/web/sign-in?link=" + link
	form := url.Values{"link": {link}, "token": {b.do("GET", address, nil).token(t)}}
	othersForm := url.Values{"link": {link}, "token": {other.do("GET", address, nil).token(t)}}

	first := b.do("POST", "/web/sign-in", form)
	for _, a := range []answer{b.do("POST", "/web/sign-in", form), b.do("GET", address, nil)} {
		if a.StatusCode != http.StatusSeeOther || a.Header.Get("Set-Cookie") != first.Header.Get("Set-Cookie") {
			t.Errorf("repeated %s: got status %d, want the first session", a.Request.Method, a.StatusCode)
		}
	}
	other.do("POST", "/web/sign-in", othersForm).shows(t, http.StatusNotFound, "no longer valid")

	b.do("POST", pathSignOut, url.Values{"token": {b.do("GET", "/approve", nil).token(t)}})
	b.do("POST", "/web/sign-in", form).shows(t, http.StatusNotFound, "no longer valid")
}

func TestSignInLinksWorkInSeveralTabs(t *testing.T) { // R8
	s := newSite(t)
	b := s.browser()
	first, second := s.link("dana").Reveal(), s.link("mo").Reveal()

	var tabs []url.Values
	for _, link := range []string{first, first, second} {
		tabs = append(tabs, url.Values{"link": {link}, "token": {b.do("GET", "/web/sign-in?link="+link, nil).token(t)}})
	}
	for i, form := range tabs {
		if a := b.do("POST", "/web/sign-in", form); a.StatusCode != http.StatusSeeOther {
			t.Errorf("tab %d: got status %d, want a session", i+1, a.StatusCode)
		}
	}
}
