package web

import (
	"crypto/rand"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/store"
)

func (p *Pages) showSignInHelp(w http.ResponseWriter, status int) {
	p.render(w, status, pageData{Title: "Sign in", Form: "how"})
}

// showSignInButton handles GET /web/sign-in. It shows the sign-in button without using up the one-time link.
func (p *Pages) showSignInButton(w http.ResponseWriter, r *http.Request) {
	link := r.URL.Query().Get("link")
	owner, err := p.Store.SignInLinkOwner(r.Context(), secret.FromString(link).Digest(), p.Now())
	if err != nil {
		p.showSignInLinkError(w, r, link, err)
		return
	}

	// Each form has its own cookie. A tab that is opened from another site sends none, so it would overwrite a shared one.
	value := rand.Text() + "." + strconv.FormatInt(p.Now().Unix(), 10)
	p.setCookie(w, cookieForm+"-"+value[:8], value, signInFormLifetime)
	p.render(w, http.StatusOK, pageData{Title: "Sign in", Form: "sign-in", Link: link, Owner: owner, Token: p.deriveCSRFToken("sign-in", []byte(value))})
}

// maxSignInForms limits how many of a browser's sign-in forms work at the same time.
const maxSignInForms = 8

// formCookies returns the values of the browser's latest form cookies. Browsers send the oldest first (RFC 6265, section 5.4).
func formCookies(r *http.Request) (values []string) {
	for _, c := range r.Cookies() {
		if strings.HasPrefix(c.Name, cookieForm) {
			values = append(values, c.Value)
		}
	}
	return values[max(0, len(values)-maxSignInForms):]
}

// signInFormLifetime is how long the button on the sign-in page works.
const signInFormLifetime = 5 * time.Minute

// repeatWindow is how long after showing the button a used link still leads its browser to the session. No link lasts longer.
const repeatWindow = 2 * time.Minute

func (p *Pages) showSignInLinkError(w http.ResponseWriter, r *http.Request, link string, err error) {
	if p.repeatSignIn(w, r, link) {
		return
	}
	if !errors.Is(err, store.ErrNotFound) {
		p.Log.Error("cannot sign in", "error", err.Error())
		p.showUnavailable(w)
		return
	}
	p.render(w, http.StatusNotFound, pageData{
		Title:   "Sign in",
		Form:    "how",
		Bad:     true,
		Message: "This link is no longer valid. A link can be used once and expires after two minutes.",
	})
}

// signIn handles POST /web/sign-in.
func (p *Pages) signIn(w http.ResponseWriter, r *http.Request) {
	formErr := r.ParseForm()
	cookies := formCookies(r)
	own := slices.IndexFunc(cookies, func(value string) bool { return p.passesCSRFCheck(r, p.deriveCSRFToken("sign-in", []byte(value))) })
	if formErr != nil || own < 0 {
		p.render(w, http.StatusForbidden, pageData{
			Title:   "Sign in",
			Form:    "how",
			Bad:     true,
			Message: "This form has expired or came from another site. Nothing was changed.",
		})
		return
	}

	link, now := r.PostFormValue("link"), p.Now()
	linkDigest, session := secret.FromString(link).Digest(), p.sessionFor(cookies[own], link)
	if _, err := p.Store.SignInLinkOwner(r.Context(), linkDigest, now); err != nil { // its key may have expired since the button was shown
		p.showSignInLinkError(w, r, link, err)
		return
	}

	who, err := p.Store.RedeemSignInLink(r.Context(), linkDigest, session.Digest(), now, now.Add(SessionLifetime))
	if err != nil {
		p.showSignInLinkError(w, r, link, err)
		return
	}

	p.Log.Info("signed in to the web pages", "person", who.Name)
	p.enterSession(w, r, session)
}

// sessionFor returns the session that a link opens in the browser with this form cookie.
func (p *Pages) sessionFor(formCookie, link string) secret.Text {
	return secret.FromString("fw_" + p.deriveCSRFToken("browser-session", []byte(formCookie+"\x00"+link)))
}

// repeatSignIn responds as to a successful sign-in if this browser has just used the link, and reports whether it has.
func (p *Pages) repeatSignIn(w http.ResponseWriter, r *http.Request, link string) bool {
	for _, value := range formCookies(r) {
		_, stamp, _ := strings.Cut(value, ".")
		shownAt, err := strconv.ParseInt(stamp, 10, 64)
		if err != nil || p.Now().Sub(time.Unix(shownAt, 0)) >= repeatWindow {
			continue
		}

		session := p.sessionFor(value, link)
		if _, err := p.Store.BrowserPrincipal(r.Context(), session.Digest(), p.Now()); err == nil {
			p.enterSession(w, r, session)
			return true
		}
	}
	return false
}

func (p *Pages) enterSession(w http.ResponseWriter, r *http.Request, session secret.Text) {
	p.setCookie(w, cookieSession, session.Reveal(), SessionLifetime)
	http.Redirect(w, r, "/", http.StatusSeeOther)
}
