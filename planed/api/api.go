package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/gate"
	"fleet.example/fleet/planed/identity"
	"fleet.example/fleet/planed/login"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/replica"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/signed"
	"fleet.example/fleet/planed/store"
)

// Config configures an API.
type Config struct {
	Store   store.Store
	URL     string // URL of the plane, in the form that wire.PlaneURL returns
	Policy  machine.Policy
	Version string
	Log     hclog.Logger
	Now     func() time.Time
	// RequireTouch makes people touch a security key for each admission and approval.
	RequireTouch bool
	// Certificates issues and reads machine certificates. MTLSURL is the URL of the
	// listener that accepts them, or empty if there is none. CertificateLife is how
	// long a machine certificate is valid; 0 means the default.
	Certificates    Authority
	MTLSURL         string
	CertificateLife time.Duration
	// Pages maps patterns of http.ServeMux to the web pages.
	Pages map[string]http.Handler
	// MaxConcurrent limits the concurrent requests of each group of callers (see the lane type); 0 means 1024.
	// Further requests get a 503, so that they do not slow down the running ones (R19).
	MaxConcurrent int
	// Gate protects the machine endpoints. If it is nil, they need no gate token.
	Gate *gate.Gate
	// Place holds the signed URL of the plane, which a rotation can change. If
	// Place is nil, the plane always uses URL. Trust holds the signed trust roots.
	// If Trust is nil, the roots never change.
	Place *signed.URL
	Trust *signed.Trust
	// Keep reports whether the plane keeps a connection open after an answer. If Keep is nil, it
	// keeps every connection open.
	Keep func() bool
	// Refused, if not nil, is called when a machine cannot check because the plane lacks capacity.
	Refused func()
	// Member is nil unless the plane can have several replicas.
	Member *replica.Member
}

// API is the HTTP interface of the plane.
type API struct {
	Config
	nonces   login.Verifier
	failures login.Limiter
	metrics  *metrics
	health   health
	running  [lanes]atomic.Int64
	calls    sync.Pool
	logged   atomic.Int64 // when an error of the store was last logged, in Unix seconds
	stamp    atomic.Pointer[stamp]
	engines  map[string]*rotation.Engine
	gated    []string // paths that require a gate token
	bodies   bodies
	quota    quota
	slots    slots
	ownURL   func(string) bool // a.isOwnURL, stored because each check would otherwise allocate this method value
}

// New returns an API.
func New(c Config) *API {
	if c.MaxConcurrent == 0 {
		c.MaxConcurrent = 1024
	}
	if c.Refused == nil {
		c.Refused = func() {}
	}
	if c.Keep == nil {
		c.Keep = func() bool { return true }
	}
	if c.CertificateLife == 0 {
		c.CertificateLife = CertificateLife
	}
	a := &API{Config: c}
	a.nonces = login.Verifier{URL: c.URL, URLs: a.ownURLs, Now: c.Now}
	if c.Member != nil {
		a.nonces.Key = c.Member.Board.Key("nonces")
	}
	a.failures = login.Limiter{Now: c.Now}
	a.metrics = newMetrics(c.Store, c.Policy, c.Now)
	a.engines = map[string]*rotation.Engine{}
	for _, rt := range Routes {
		if rt.Who.gated() {
			a.gated = append(a.gated, rt.Path)
		}
	}
	a.calls.New = func() any { return new(call) }
	a.quota.now = c.Now
	a.bodies = bodies{most: unreadMost, now: c.Now}
	a.ownURL = a.isOwnURL
	return a
}

// Sweep drops expired entries: used nonces, failed logins and quota buckets. Call it about once a minute.
func (a *API) Sweep() {
	a.nonces.Sweep()
	a.failures.Sweep()
	a.quota.sweep()
}

// call is one request and its buffers. Calls are reused, so a handler must not use
// a call after it has returned.
type call struct {
	w        http.ResponseWriter
	r        *http.Request
	body     []byte
	complete bool // the body was read to its end
	who      store.Principal
	with     secret.Digest // digest of the session or token
	gate     gate.Use      // the presented gate token
	leave    func()        // releases the request's slots; nil if it holds none
	told     bool          // the caller is a known machine, so Store.CallerUsed is not needed
	old      bool          // the request came to a retiring URL
	machine  bool          // the request was assigned to machineLane

	made []byte // buffer for the answer to a check
}

// release returns the call to the pool, unless its buffer is unusually large.
func (a *API) release(c *call) {
	if cap(c.body) > pooledBody {
		return
	}
	*c = call{body: c.body[:0], made: c.made}
	a.calls.Put(c)
}

func (c *call) ctx() context.Context { return c.r.Context() }

// by returns the caller in the form that the store needs.
func (c *call) by() machine.By {
	return machine.By{Actor: c.who.Kind + ":" + c.who.Name, Person: c.who.Person, Owner: c.who.Role == wire.RoleOwner, Session: c.with}
}

// pooledBody is the size of the largest buffer that returns to the pool.
const pooledBody = largeBody

// serve returns the handler of a route. It limits, authenticates and answers
// requests.
func (a *API) serve(rt *Route) http.Handler {
	counters := a.metrics.route(rt)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !a.Keep() {
			w.Header()["Connection"] = closeHeader
		}
		c := a.calls.Get().(*call)
		defer a.release(c)
		c.w, c.r = w, r
		// Check the gate token and the host name before reading the body.
		err := a.upToDate(rt, c)
		if err == nil && rt.Who.gated() && (a.Gate != nil && !a.pass(c) || a.Place != nil && !a.rightPlace(c)) {
			counters.refused(http.StatusUnauthorized).Inc()
			abandonBody(w, r)
			writeError(w, http.StatusUnauthorized, errUnauthorized.detail)
			return
		}
		// Read the body before the request counts towards MaxConcurrent. Otherwise,
		// slow senders could use up this limit.
		if err == nil {
			err = a.receive(rt, c)
		}
		if c.leave != nil {
			defer c.leave()
		}
		if err == nil {
			err = a.admitAndRun(rt, c)
		}
		if c.gate.Retiring {
			a.retiring(rt, c)
		}
		if c.old && !c.told {
			a.Store.CallerUsed(wire.MaterialURL, rt.Path, a.Now())
		}
		if err == nil {
			counters.ok.Inc()
			return
		}
		status, detail := a.explain(err)
		counters.refused(status).Inc()
		a.metrics.refusals.WithLabelValues(detail.Code).Inc()
		if status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests {
			w.Header().Set("Retry-After", strconv.Itoa(retryAfter(err)))
		}
		if status == http.StatusServiceUnavailable && lostCheck(rt, c, err) {
			a.Refused()
		}
		// Close the connection if it was opened with a machine certificate that is
		// no longer accepted.
		cut := verified(r.TLS) != nil && (status == http.StatusUnauthorized || status == http.StatusConflict || status == http.StatusGone)
		if cut {
			w.Header()["Connection"] = closeHeader
		}
		if !c.complete {
			abandonBody(w, r)
		}
		writeError(w, status, detail)
	})
}

var closeHeader = []string{"close"}

func (a *API) admitAndRun(rt *Route, c *call) error {
	lane := a.laneOf(rt, c)
	c.machine = lane == machineLane
	if n := a.running[lane].Add(1); n > a.width(lane) && rt.Path != wire.PathHealthz {
		a.running[lane].Add(-1)
		a.metrics.shed.Inc()
		return errShed
	}
	defer a.running[lane].Add(-1)
	if rt.Who.own() {
		return rt.handle(a, c)
	}
	// The session or token can become invalid while the body arrives or the request waits, so check
	// it again.
	if err := a.identify(rt, c); err != nil {
		return err
	}
	// A logout must always work. It needs no limit, because a session can log out only once. Name resolution is
	// exempt too, because it changes nothing.
	if rt.Method != http.MethodGet && rt.Path != wire.PathLogout && rt.Path != wire.PathResolve {
		from := accounts(c.with, c.who)
		if rt.Path == wire.PathMachines || rt.Path == wire.PathEnrollmentApprove {
			from = admissionAccounts(c.with, c.who)
		}
		changes := price(c.body)
		if rt.Path == wire.PathOrders {
			// An order counts as one change, however large it is: the audit log does not contain its
			// encrypted text, and package order limits the size of this text.
			changes = 1
		}
		if wait := a.quota.take(changes, a.Store.CountMachines(), from); wait > 0 {
			return &limitedError{wait, "too many changes in this login session, with this key or token, or by this person"}
		}
	}
	return rt.handle(a, c)
}

// Admitting charges an approval or denial to the quota of a browser session. If the quota is used up, Admitting
// charges nothing and returns how long the person must wait.
func (a *API) Admitting(session secret.Digest, who store.Principal) (wait time.Duration) {
	return a.quota.take(1, a.Store.CountMachines(), admissionAccounts(session, who))
}

func allowed(rt *Route, p store.Principal) bool {
	person := p.Kind == "person"
	switch rt.Who {
	case Person:
		return person
	case Owner:
		return person && p.Role == wire.RoleOwner
	case Scoped:
		return person || slices.ContainsFunc(rt.Scopes, func(s string) bool { return slices.Contains(p.Scopes, s) })
	case AnyOne:
		return true
	}
	return false
}

func bearer(r *http.Request) (secret.Text, bool) {
	h := r.Header["Authorization"]
	if len(h) != 1 {
		return secret.Text{}, false
	}
	const scheme = "bearer "
	if len(h[0]) <= len(scheme) || len(h[0]) > 512 || !strings.EqualFold(h[0][:len(scheme)], scheme) {
		return secret.Text{}, false
	}
	return secret.Of(h[0][len(scheme):]), true
}

// decodeStrict decodes a person's request. An unknown field is an error, because
// the person may have asked for something that this plane does not support.
func (c *call) decodeStrict(v any) error {
	d := json.NewDecoder(bytes.NewReader(c.body))
	d.DisallowUnknownFields()
	return decode(d, v)
}

// body returns a handler that decodes the body of a person's request.
func body[T any](handle func(*API, *call, T) error) func(*API, *call) error {
	return func(a *API, c *call) error {
		var req T
		if err := c.decodeStrict(&req); err != nil {
			return err
		}
		return handle(a, c, req)
	}
}

// decodeLenient decodes a document from a machine. It ignores unknown fields, which a newer agent
// can send.
func decodeLenient(body []byte, v any) error {
	return decode(json.NewDecoder(bytes.NewReader(body)), v)
}

func decode(d *json.Decoder, v any) error {
	if err := d.Decode(v); err != nil {
		return bad("cannot decode the body of the request: %s", jsonWords(err))
	}
	if _, err := d.Token(); err != io.EOF {
		return bad("the body of the request has extra data after the document")
	}
	return nil
}

// jsonWords shortens a JSON decoding error.
func jsonWords(err error) string {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return "it ends early"
	}
	return strings.TrimPrefix(err.Error(), "json: ")
}

var jsonType = []string{"application/json"}

func writeJSON(w http.ResponseWriter, status int, v any) error {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return err
	}
	h := w.Header()
	h["Content-Type"] = jsonType
	h["Content-Length"] = []string{strconv.Itoa(b.Len())}
	h["Cache-Control"] = noStore
	w.WriteHeader(status)
	w.Write(b.Bytes()) // ignore the error: the client has closed the connection
	return nil
}

var noStore = []string{"no-store"}

func (c *call) answer(v any) error { return writeJSON(c.w, http.StatusOK, v) }

// answerOr sends v, or returns err if it is not nil.
func (c *call) answerOr(v any, err error) error {
	if err != nil {
		return err
	}
	return c.answer(v)
}

// retryAfter is the value of the Retry-After header, in seconds. If err does not say how long to
// wait, the value is random, so that clients that were refused together do not return together
// (R19).
func retryAfter(err error) int {
	var limited *limitedError
	var often *store.LimitError
	var wait time.Duration
	switch {
	case errors.As(err, &limited):
		wait = limited.wait
	case errors.As(err, &often):
		wait = often.Wait
	default:
		return 5 + rand.IntN(11)
	}
	return int(math.Ceil(wait.Seconds())) // rounded up, so that the client does not return too early
}

// standing returns the fixed response to a refused credential (R22), and nil if the
// credential was accepted.
func standing(s identity.Standing, machine string) error {
	switch s {
	case identity.Current, identity.Next:
		return nil
	case identity.Behind:
		return &refusal{http.StatusConflict, wire.ErrorDetail{Code: wire.CodeBehind, Machine: machine}}
	case identity.Revoked:
		return &refusal{http.StatusGone, wire.ErrorDetail{Code: wire.CodeRevoked, Machine: machine}}
	}
	return errUnauthorized
}
