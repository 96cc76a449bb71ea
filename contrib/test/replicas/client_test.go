//go:build integration

package replicas

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// client opens a connection for each request, so the balancer chooses a replica each time. It does not
// verify certificates; the tests with fleet do.
var client = &http.Client{Timeout: 20 * time.Second, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	Transport: &http.Transport{DisableKeepAlives: true, TLSHandshakeTimeout: 2 * time.Second, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}

type request struct {
	path   string // method and path, such as "GET /healthz"
	bearer string
	header map[string]string
	body   any // a string is sent as it is, any other value as JSON
}

type answer struct {
	status  int // 0 if no replica answered
	body    string
	cookies []*http.Cookie
}

// later reports whether the client should try again.
func (a answer) later() bool { return a.status == 0 || a.status == 503 || a.status == 429 }

// once sends a request. Every 503 must have a Retry-After header.
func (w *world) once(url string, r request) answer {
	var body []byte
	if text, ok := r.body.(string); ok {
		body = []byte(text)
	} else if r.body != nil {
		body = must(json.Marshal(r.body))
	}

	method, path, _ := strings.Cut(r.path, " ")
	req := must(http.NewRequestWithContext(w.t.Context(), method, url+path, bytes.NewReader(body)))
	req.Header.Set("Authorization", "Bearer "+r.bearer)
	for name, value := range r.header {
		req.Header.Set(name, value)
	}

	resp, err := client.Do(req)
	if err == nil {
		defer resp.Body.Close()
		body, err = io.ReadAll(resp.Body)
	}
	if err != nil {
		return answer{body: err.Error()}
	}

	if resp.StatusCode == 503 {
		w.busy.Add(1)
		if resp.Header.Get("Retry-After") == "" {
			w.t.Errorf("%s: 503 without Retry-After: %s", r.path, body)
		}
	}

	return answer{resp.StatusCode, string(body), resp.Cookies()}
}

// expect repeats a request until the plane gives a final answer. It fails the test if that answer has another status.
func (w *world) expect(status int, url string, r request) answer {
	w.t.Helper()
	a := w.once(url, r)
	for deadline := time.Now().Add(eventTimeout); a.later() && time.Now().Before(deadline) && w.t.Context().Err() == nil; a = w.once(url, r) {
		time.Sleep(300 * time.Millisecond)
	}
	if a.status != status && w.t.Context().Err() == nil {
		w.t.Errorf("%s: got %d, want %d: %.400s", r.path, a.status, status, a.body)
	}
	return a
}

// get sends a request, expects status 200, and returns the decoded response.
func get[T any](w *world, url string, r request) (doc T) {
	w.t.Helper()
	if a := w.expect(200, url, r); a.status == 200 {
		if err := json.Unmarshal([]byte(a.body), &doc); err != nil {
			w.t.Error(err)
		}
	}
	return doc
}

// spend sends a signed request until the plane accepts it, and returns the request and the answer. It calls sign()
// for each attempt, because a nonce works only once.
func (w *world) spend(url string, sign func() request) (r request, a answer) {
	w.t.Helper()
	w.await("an answer to the signed request", func() bool {
		r = sign()
		a = w.once(url, r)
		return !a.later()
	})
	if a.status != 200 {
		w.t.Fatalf("%s: got %d: %s", r.path, a.status, a.body)
	}
	return r, a
}

type person struct {
	w                *world
	keyFile, session string
	key              ssh.Signer
}

func (w *world) newPerson(name, invitation string) *person {
	if invitation == "" {
		invitation = get[wire.PersonInvited](w, w.url, w.owner.asks("POST "+wire.PathPersons, wire.PersonRequest{Name: name, Role: wire.RoleMember})).InvitationSecret
	}
	p := &person{w: w, keyFile: w.dir + "/" + name}
	w.ok(exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", p.keyFile).Run())
	p.key = must(artifact.LoadSignKey(p.keyFile))
	_, a := w.spend(w.url, func() request { return p.login(w.url, invitation) })
	var in wire.LoginAnswer
	w.ok(json.Unmarshal([]byte(a.body), &in))
	p.session = in.SessionToken
	return p
}

func (p *person) asks(path string, body any) request {
	return request{path: path, bearer: p.session, body: body}
}

func (w *world) nonce(url string) string {
	return get[wire.ChallengeAnswer](w, url, request{path: "POST " + wire.PathChallenge}).Nonce
}

// login returns a login request with a nonce from url.
func (p *person) login(url, invitation string) request {
	nonce := p.w.nonce(url)
	return request{path: "POST " + wire.PathLogin, body: wire.LoginRequest{Nonce: nonce, PlaneURL: p.w.url, InvitationSecret: invitation, PublicKey: read(p.keyFile + ".pub"),
		Signature: string(must(artifact.Sign(wire.LoginTextToSign(nonce, p.w.url), p.key, wire.NamespaceLogin)))}}
}

// machine sends the requests of an agent.
type machine struct {
	id, secret, gate string
	seq              int
}

func (w *world) admit(name string) *machine {
	s := secret.New("fm_")
	a := get[wire.AdmitAnswer](w, w.url, w.owner.asks("POST "+wire.PathMachines,
		wire.AdmitRequest{InstallationDigest: secret.New("").Digest().Hex(), CredentialDigest: s.Digest().Hex(), MachineName: name}))
	if a.GateToken == nil {
		w.t.Fatal("the machine got no gate token")
	}
	m := &machine{id: a.Machine, secret: s.Reveal(), gate: a.GateToken.Value}
	w.expect(200, w.url, m.checkIn())
	return m
}

func (m *machine) asks(path string, body any) request {
	return request{path: path, bearer: m.id + "." + m.secret, body: body, header: map[string]string{wire.HeaderGate: m.gate}}
}

func (m *machine) checkIn() request {
	m.seq++
	r := m.asks("POST "+wire.PathCheckIn, `{"lifecycle":{"state":"running"},"readiness":{"blockers":[]}}`)
	r.header[wire.HeaderCheckIn] = fmt.Sprint("instance=a; seq=", m.seq)
	return r
}

// order submits an order, and then claims it and reports its result as the machine m. The plane must offer this
// order, not an earlier one.
func (w *world) order(m *machine, id string, exit int) {
	w.expect(200, w.url, w.owner.asks("POST "+wire.PathOrders, wire.OrderSubmission{MachineID: m.id, ID: id, ContentDigest: secret.FromString(id).Digest().Hex(),
		ExpiresAt: wire.Time{Time: time.Now().Add(time.Hour)}, SealedOrder: []byte("age-encryption.org/v1\n" + id)}))
	if offer := get[wire.OrderOffer](w, w.url, m.asks("POST "+wire.PathOrderClaim, wire.OrderClaim{})); offer.OrderID != id && w.t.Context().Err() == nil {
		w.t.Errorf("the machine got the order %q instead of %q", offer.OrderID, id)
	}
	for _, report := range []wire.OrderReport{{State: wire.OrderRunning}, {State: wire.OrderDone, ExitCode: &exit}} {
		w.expect(200, w.url, m.asks("POST "+wire.PathOrders+"/"+id+"/state", report))
	}
}

// traffic sends a plane's usual requests in the background. All of them are valid, so any refusal fails the test.
type traffic struct {
	w       *world
	rounds  []*atomic.Int64 // one counter for each activity
	orders  atomic.Int64
	stop    atomic.Bool
	running sync.WaitGroup
}

// longIntervalFlag is the flag for planed that makes a machine stay present for the time `silence` after its last check-in.
const silence, longIntervalFlag = 20 * time.Second, "--check-interval=10s"

func (w *world) startTraffic() *traffic {
	tr := &traffic{w: w}
	w.t.Cleanup(tr.running.Wait)

	var lastCheckIn sync.Map // machine ID → time at which the machine sent its last accepted check-in
	for i := range 2 {
		m := w.admit(fmt.Sprint("box", i))
		tr.repeat(func() {
			sent, r := time.Now(), m.checkIn()
			// Pad the body of the second machine, because the plane authenticates large requests in a different code
			// path.
			r.body = r.body.(string) + strings.Repeat(" ", i*5000)
			w.expect(200, w.url, r)
			lastCheckIn.Store(m.id, sent)
		})
		tr.repeat(func() { w.order(m, fmt.Sprint("job", tr.orders.Add(1)), 0) })
	}

	tr.repeat(func() {
		before := map[any]time.Time{}
		for id, at := range lastCheckIn.Range {
			before[id] = at.(time.Time)
		}
		for _, m := range get[wire.Machines](w, w.url, w.owner.asks("GET "+wire.PathMachines, nil)).Machines {
			if m.Presence != wire.Present && time.Since(before[m.ID]) < silence {
				w.t.Errorf("%s is %s, although it checks", m.Name, m.Presence)
			}
		}
	})

	mo, page := w.newPerson("mo", ""), w.signIn()
	tr.repeat(func() {
		a := w.once(w.url, mo.login(w.url, ""))
		for ; a.later() && w.t.Context().Err() == nil && !w.t.Failed(); a = w.once(w.url, mo.login(w.url, "")) {
			time.Sleep(300 * time.Millisecond)
		}
		if a.status != 200 && !a.later() {
			w.t.Errorf("a login got %d: %s", a.status, a.body)
		}
	})

	tr.repeat(func() {
		if a := w.expect(200, w.url, page); a.status == 200 && !strings.Contains(a.body, "box0") {
			w.t.Errorf("the page does not show the machine: %s", a.body)
		}
	})

	tr.flows()
	return tr
}

func (tr *traffic) repeat(f func()) {
	rounds := new(atomic.Int64)
	tr.rounds = append(tr.rounds, rounds)
	tr.running.Go(func() {
		for !tr.stop.Load() && !tr.w.t.Failed() {
			f()
			rounds.Add(1)
			time.Sleep(400 * time.Millisecond)
		}
	})
}

// flows waits until each activity has completed a whole new round.
func (tr *traffic) flows() {
	tr.w.t.Helper()
	var before []int64
	for _, n := range tr.rounds {
		before = append(before, n.Load())
	}
	for i, n := range tr.rounds {
		tr.w.await("the traffic to flow", func() bool { return n.Load() > before[i]+1 })
	}
}

// finish ends the traffic. All replicas must be serving and must have identical copies of the audit log. That log
// must show that each order began and ended exactly once.
func (tr *traffic) finish() {
	w := tr.w
	w.t.Helper()
	for _, r := range w.all {
		r.answers(200)
	}

	tr.flows()
	tr.stop.Store(true)
	tr.running.Wait()
	var err error
	w.await("a check of the store", func() bool { // retry SQL errors: the database can end any transaction, e.g. if its clock jumps
		_, err = w.run("planed", "check", "--data", w.b.dir)
		return err == nil || !strings.Contains(err.Error(), "SQLSTATE")
	})

	w.ok(err)
	head := get[wire.AuditHead](w, w.url, w.owner.asks("GET "+wire.PathAuditHead, nil))
	var log string
	w.await("equal copies of the audit log", func() bool {
		log = read(w.a.dir + ".audit")
		return strings.Contains(log, head.Hash) && log == read(w.b.dir+".audit") && log == read(w.c.dir+".audit")
	})

	for _, entry := range []string{`"order.submit"`, `"order.claim"`, `"order.end"`, `"state":"done"`} {
		if n := strings.Count(log, entry); int64(n) != tr.orders.Load() {
			w.t.Errorf("the audit log has %s %d times for %d orders", entry, n, tr.orders.Load())
		}
	}

	for _, r := range w.all {
		if strings.Contains(r.log.String(), "login refused") {
			w.t.Errorf("%s counted a failed login", r.name)
		}
	}
}

// signIn opens a browser session, with each step on another replica. It returns a request for a page.
func (w *world) signIn() request {
	link := get[wire.WebLink](w, w.a.url, w.owner.asks("POST "+wire.PathWebLinks, struct{}{})).SignInURL
	_, query, _ := strings.Cut(link, "?")
	cookies := func(a answer) map[string]string {
		h := map[string]string{"Content-Type": "application/x-www-form-urlencoded"}
		for _, c := range a.cookies {
			h["Cookie"] += c.Name + "=" + c.Value + "; "
		}
		return h
	}

	form := w.expect(200, w.b.url, request{path: "GET " + wire.PathSignInPage + "?" + query})
	_, token, _ := strings.Cut(form.body, `name="token" value="`)
	token, _, _ = strings.Cut(token, `"`)
	in := w.expect(303, w.c.url, request{path: "POST " + wire.PathSignInPage, header: cookies(form), body: query + "&token=" + token})
	return request{path: "GET /machines", header: cookies(in)}
}
