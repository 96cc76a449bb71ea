package web

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/planed/store"
)

var pictures = flag.String("pictures", "", "write a picture of each page to this `directory`")

// tab is a page in headless Chromium.
type tab struct {
	t   *testing.T
	ctx context.Context
}

// ranInOwnNetwork runs the test again in a network namespace of its own, and returns false if the caller must run it. Chromium
// gives up a request if any address of the computer changes, and the lab adds addresses all the time. Both need root.
func ranInOwnNetwork(t *testing.T) bool {
	const inside = "FLEET_TEST_OWN_NETWORK"
	own := []string{"--net", "sh", "-c", `ip link set lo up && exec "$@"`, "sh"}
	_, missing := exec.LookPath("chromium")
	if missing != nil || os.Getenv(inside) != "" || exec.Command("unshare", append(own, "true")...).Run() != nil {
		return false
	}

	cmd := exec.CommandContext(t.Context(), "unshare",
		append(own, os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v", "-test.timeout=10m", "-pictures="+*pictures)...)
	cmd.Env = append(os.Environ(), inside+"=1")
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Errorf("test in its own network: got error %v, output %s; want a pass", err, out)
	}

	return true
}

// chromium starts a browser that can reach only loopback, and trusts the key of the site.
func (s *site) chromium() tab {
	program, err := exec.LookPath("chromium")
	if err != nil {
		s.t.Skip("needs chromium")
	}

	key := sha256.Sum256(s.srv.Certificate().RawSubjectPublicKeyInfo)
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	s.t.Cleanup(cancel)

	ctx, cancel = chromedp.NewExecAllocator(ctx, append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(program), chromedp.DisableGPU,
		chromedp.Flag("no-sandbox", os.Geteuid() == 0), chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true),
		chromedp.Flag("disable-back-forward-cache", true), // Back must request the page again, as it does once a page is evicted
		chromedp.Flag("no-proxy-server", true), chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
		chromedp.Flag("ignore-certificate-errors-spki-list", base64.StdEncoding.EncodeToString(key[:])))...)
	s.t.Cleanup(cancel)

	ctx, cancel = chromedp.NewContext(ctx)
	s.t.Cleanup(cancel)

	must(s.t, chromedp.Do(ctx))
	return tab{s.t, ctx}
}

// reach runs steps that load another page. It checks that the page contains the text, that all text has enough contrast,
// and that neither the page nor its tables need horizontal scrolling on a desktop or a phone.
func (b tab) reach(name, text string, steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	_, err := chromedp.RunResponse(b.ctx, steps...)
	must(b.t, err)
	b.checkPage(name, text)
}

func (b tab) checkPage(name, text string) {
	b.t.Helper()
	got, err := chromedp.Run(b.ctx, chromedp.Evaluate[string](`document.querySelector("main").innerText`))
	if err != nil || !strings.Contains(got, text) {
		b.t.Fatalf("%s: want %q, got %q (%v)", name, text, got, err)
	}

	for _, screen := range []struct {
		width          int64
		scheme, accent string
	}{{400, "dark", "#7db4ff"}, {940, "light", "#0b63ce"}} {
		must(b.t, chromedp.Do(b.ctx, chromedp.EmulateViewport(screen.width, 560)))
		_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: screen.scheme}},
		})
		must(b.t, err)

		got, err := chromedp.Run(b.ctx, chromedp.Evaluate[string](
			`[...document.querySelectorAll("html, .wide")].some(e => e.scrollWidth > e.clientWidth) ? "too wide" : getComputedStyle(document.body).getPropertyValue("--accent")`))
		if err != nil || got != screen.accent {
			b.t.Errorf("%s at %d pixels: got %q (%v), want the color %s", name, screen.width, got, err, screen.accent)
		}

		faint, err := chromedp.Run(b.ctx, chromedp.Evaluate[[]string](lowContrastScript))
		if err != nil || len(faint) > 0 {
			b.t.Errorf("%s, %s: text with a contrast below 4.5: %q (%v)", name, screen.scheme, faint, err)
		}

		if *pictures != "" {
			png, err := chromedp.Run(b.ctx, chromedp.FullScreenshot(100))
			must(b.t, err)
			must(b.t, os.WriteFile(filepath.Join(*pictures, name+"-"+screen.scheme+".png"), png, 0o644))
		}
	}
}

// lowContrastScript returns the texts whose contrast with the page is below 4.5, by the formula of WCAG 2. No text has a
// background of its own.
const lowContrastScript = `(() => {
	const channels = color => color.match(/[\d.]+/g).map(Number)
	const probe = document.body.appendChild(document.createElement("i"))
	probe.style.color = "Canvas"
	const canvas = channels(getComputedStyle(probe).color)
	probe.remove()

	const linear = c => c <= 0.04045 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4
	const luminance = rgb => [0.2126, 0.7152, 0.0722].reduce((sum, weight, i) => sum + weight * linear(rgb[i] / 255), 0)
	const contrast = (element, pseudo) => {
		const color = channels(getComputedStyle(element, pseudo).color)
		let alpha = color[3] ?? 1
		for (let e = element; e; e = e.parentElement) alpha *= getComputedStyle(e).opacity
		const both = [luminance(canvas), luminance(canvas.map((c, i) => c + alpha * (color[i] - c)))]
		return (Math.max(...both) + 0.05) / (Math.min(...both) + 0.05)
	}

	const hasText = e => [...e.childNodes].some(n => n.nodeType == Node.TEXT_NODE && n.data.trim())
	return [...document.body.querySelectorAll("*")]
		.filter(e => e.checkVisibility() && (hasText(e) || e.placeholder))
		.map(e => [contrast(e, e.placeholder ? "::placeholder" : null), e.placeholder || e.textContent])
		.filter(([ratio]) => !(ratio >= 4.5))
		.map(([ratio, text]) => ratio.toFixed(1) + " " + text)
})()`

// goBack presses the browser's Back button, and checks the page that it shows.
func (b tab) goBack(name, text string) {
	b.t.Helper()
	b.reach(name, text, chromedp.NavigateBack())
}

// click activates an element with the Enter key. A mouse click would need the element's position, which can be
// outdated while the screen changes.
func click(selector string) chromedp.Action[chromedp.Void] {
	return chromedp.SendKeys(chromedp.CSS(selector), "\r")
}

func enter(selector, text string) chromedp.Action[chromedp.Void] {
	return chromedp.SendKeys(chromedp.CSS(selector), text)
}

func TestPersonUsesPagesInChromium(t *testing.T) { // R7
	tier.Slow(t)
	if ranInOwnNetwork(t) {
		return
	}
	s := newSite(t)
	link := s.addSlowLink()
	b := s.chromium()
	expired := s.link("dana").Reveal()
	s.smallFleet()
	b.reach("signed-out", "fleet web", chromedp.Navigate(s.srv.URL))
	b.reach("expired", "no longer valid", chromedp.Navigate(s.srv.URL+"/web/sign-in?link="+expired))
	b.reach("sign-in", "Sign in as dana", chromedp.Navigate(s.srv.URL+"/web/sign-in?link="+s.link("dana").Reveal()))
	b.reach("overview", "Needs attention", click("button.main"))
	b.reach("blocked", "db-1", click(`a[href$="state=blocked"]`))
	b.reach("machine", "The machine suggests: delete files", click("tbody a"))
	for path, text := range map[string]string{"machines": "kiosk-3", "audit": "person.web_login", "persons": "owner"} {
		b.reach(path, text, click(`nav a[href="/`+path+`"]`))
	}

	s.rollout("web-1", "web-2", "kiosk-1", "kiosk-3")
	b.reach("batches", "2 succeeded", click(`nav a[href="/batches"]`))
	b.reach("batch", "batch_parallel", click(`a[href$="release-42"]`))
	b.reach("batches", "2 succeeded", click(`nav a[href="/batches"]`))
	b.reach("orders", "exit code 3", click(`main a[href="/orders"]`))

	b.reach("code", "Code on the machine", click(`nav a[href="/approve"]`))
	b.reach("review", "They have not been verified", enter("#code", s.waiting(box)), click("button.main"))
	b.reach("denied", "The machine was denied", click("[value=deny]"))
	b.reach("review", "They have not been verified", enter("#code", s.waiting(box)), click("button.main"))
	b.reach("admitted", "belongs to you", enter("#name", "till-1"), enter("#labels", "env=shop"), click("[value=approve]"))
	b.reach("new-machine", "fleet team sync till-1", click("main a"))
	b.goBack("admitted", "belongs to you")
	b.goBack("admitted", "belongs to you") // the former review
	b.reach("new-machine", "till-1", click("main a"))
	b.reach("shop", "till-1", click(`dd a[href$="shop"]`))
	if n, _ := s.machines(); n != 8 {
		t.Errorf("%d machines, want the first seven and the approved one", n)
	}
	s.runUnnamed()
	b.reach("long-audit", "nightly-deployment", click(`nav a[href="/audit"]`))
	b.reach("long-batches", unnamedRun, click(`nav a[href="/batches"]`))
	b.reach("signed-out", "You are signed out", click("header button"))
	b.reach("not-found", "no page at this address", chromedp.Navigate(s.srv.URL+"/machine"))
	s.tapTwiceOnSlowLink(b, link)
	s.contradictInSecondTab(b)
}

// contradictInSecondTab opens the same sign-in link, and then the same code, in two tabs.
func (s *site) contradictInSecondTab(b tab) {
	ctx, cancel := chromedp.NewContext(b.ctx)
	defer cancel()
	must(s.t, chromedp.Do(ctx))
	second := tab{s.t, ctx}
	front := func(t tab) tab { // Chromium does not draw a tab in the background
		_, err := chromedp.Call(t.ctx, page.BringToFront, cdp.Empty{})
		must(s.t, err)
		return t
	}

	address := s.srv.URL + "/web/sign-in?link=" + s.link("dana").Reveal()
	front(b).reach("sign-in", "Sign in as dana", chromedp.Navigate(address))
	must(s.t, chromedp.Do(front(second).ctx, chromedp.Navigate("data:text/html,<a href='"+address+"'>a mail</a>")))
	second.reach("sign-in", "Sign in as dana", click("a"))
	front(b).reach("overview-again", "Needs attention", click("button.main"))
	front(second).reach("overview-again", "Needs attention", click("button.main"))

	twin := box
	twin.Host = "Till-1.example.org"
	code := s.waiting(twin)
	for _, t := range []tab{second, b} {
		front(t).reach("code", "Code on the machine", click(`nav a[href="/approve"]`))
		t.reach("review", "They have not been verified", enter("#code", code), click("button.main"))
	}
	b.reach("host-name-in-use", "already named till-1", click("[value=approve]"))
	b.reach("admitted", "belongs to you", enter("#name", "till-2"), click("[value=approve]"))
	front(second).reach("denied-too-late", "you had already approved it", click("[value=deny]"))

	admitted, err := New(Config{Store: s.store, Now: s.clock.Now}).machinesNamed(s.t.Context(), "till-2")
	must(s.t, err)
	_, err = s.store.EditMachine(s.t.Context(), admitted[0].ID, store.MachineChange{By: s.by["dana"], At: s.clock.Now(), Delete: true})
	must(s.t, err)
	second.reach("deleted", "which was deleted", enter("#code", code), click("button.main"))

	second.reach("audit", "is not in this log", click(`nav a[href="/audit"]`))
	second.reach("stopped", "was ready", chromedp.Navigate(s.srv.URL+"/machines?name=web-1"))
	second.reach("stopped-machine", "does not know who stopped this agent", click("tbody a"))
}

func (s *site) tapTwiceOnSlowLink(b tab, link *slowLink) {
	_, err := chromedp.Call(b.ctx, page.SetBypassCSP, page.SetBypassCSPParams{Enabled: true}) // for doubleTap
	must(s.t, err)
	b.reach("sign-in", "Sign in as dana", chromedp.Navigate(s.srv.URL+"/web/sign-in?link="+s.link("dana").Reveal()))
	b.doubleTap(link, "button.main", "overview-again", "Needs attention")

	b.reach("code", "Code on the machine", click(`nav a[href="/approve"]`))
	b.reach("review", "They have not been verified", enter("#code", "  "+s.waiting(box)+" "), click("button.main"))
	b.doubleTap(link, "[value=deny]", "denied", "The machine was denied")

	b.reach("review", "They have not been verified", enter("#code", s.waiting(box)), click("button.main"))
	b.reach("name-in-use", "already named till-1", enter("#name", "till-1"), enter("#labels", "env=shop"), click("[value=approve]"))
	must(s.t, chromedp.Do(b.ctx, enter("#name", "0")))
	b.doubleTap(link, "[value=approve]", "admitted", "fleet host audience")
	b.reach("admitted", "fleet host audience", chromedp.Reload())
	if n := s.countAudited("person.wrong_code"); n != 0 {
		s.t.Errorf("got %d wrong codes, want none", n)
	}

	staysInBrowser, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool](
		`code.value = "Q1BV-TDN8-7Q2M-X9TA-04RW-NE5C-K3VD"; !code.checkValidity()`))
	if err != nil || !staysInBrowser {
		s.t.Errorf("the browser would send the long code (%v)", err)
	}

	s.stop("web-1")
	b.reach("stopped", "was ready", chromedp.Navigate(s.srv.URL+"/machines?name=web*"))
	must(s.t, chromedp.Do(b.ctx, chromedp.EmulateViewport(400, 560)))
	row, err := chromedp.Run(b.ctx, chromedp.Evaluate[string](`document.querySelector("tbody tr").innerText`))
	if err != nil || !strings.Contains(row, "stopped") || strings.Contains(row, "present") {
		s.t.Errorf("on a phone, the stopped machine reads %q (%v)", row, err)
	}
}

// slowLink can lose the response to a form, so that a second tap comes after the plane has handled the first.
type slowLink struct {
	http.Handler
	holdsNext atomic.Bool
	handled   chan struct{}
}

func (s *site) addSlowLink() *slowLink {
	l := &slowLink{Handler: s.srv.Config.Handler, handled: make(chan struct{}, 1)}
	s.srv.Config.Handler = l
	return l
}

func (l *slowLink) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.URL.Path == "/handled":
		select {
		case <-l.handled:
		case <-r.Context().Done():
		}
	case r.Method == http.MethodPost && l.holdsNext.Swap(false):
		l.Handler.ServeHTTP(httptest.NewRecorder(), r)
		l.handled <- struct{}{}
		<-r.Context().Done() // the second tap makes the browser give up the first request
	default:
		l.Handler.ServeHTTP(w, r)
	}
}

// doubleTap presses a button twice. The page does that itself, because Chromium takes no commands during a navigation.
func (b tab) doubleTap(l *slowLink, selector, name, text string) {
	b.t.Helper()
	l.holdsNext.Store(true)
	_, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool](fmt.Sprintf(`{
		const button = document.querySelector(%q)
		button.addEventListener("click", () => fetch("/handled").then(() => button.click()), {once: true})
		true
	}`, selector)))
	must(b.t, err)

	_, err = chromedp.Run(b.ctx, chromedp.WaitEvent(page.LoadEventFired, func(page.EventLoadEventFired) bool { return true }, click(selector)))
	must(b.t, err)
	b.checkPage(name, text)
}
