// Package fakeplane is a small plane for the agent's tests. It serves HTTPS with its own root certificate, knows one
// machine, and can simulate failures. In a rotation, the machine's new credential becomes current when it is first
// used. The package shares only the wire documents with planed.
package fakeplane

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/cahint"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// Seen is one request that the plane received, and how the plane answered it.
type Seen struct {
	At         time.Time
	Path       string
	Mark       wire.CheckInHeader
	Body       wire.CheckBody
	Generation int64 // generation of the presented credential; 0 if the plane does not know the credential
	Status     int
}

// Plane is the server. Lock it while you change its exported fields.
type Plane struct {
	sync.Mutex
	URL     string
	Roots   string
	Machine string

	Generation int64
	Current    secret.Digest
	Next       secret.Digest
	Old        []secret.Digest

	IntervalS  float64
	TestFloorS float64
	Requests   wire.Requests
	Deleted    bool
	// OrdersWaiting is sent in every answer to a check-in.
	OrdersWaiting bool
	// Answer, if set, is called first for every request. If it returns true, it has written the
	// response, and the plane does not handle the request.
	Answer func(w http.ResponseWriter, r *http.Request) bool
	// LoseAnswers makes the plane handle each request, and then close the connection without a
	// response.
	LoseAnswers bool

	ahead  time.Duration
	seen   []Seen
	marks  int
	server *httptest.Server
}

// Start starts a plane with one machine, and returns the machine's first
// credential.
func Start(t testing.TB) (*Plane, wire.Credential) { return StartAt(t, 0) }

// StartAt is like Start, but the plane's clock is ahead of the machine's clock by the given time. The validity of the
// plane's certificate begins three days before the plane's current time.
func StartAt(t testing.TB, ahead time.Duration) (*Plane, wire.Credential) {
	t.Helper()
	return start(t, ahead, "test root")
}

// StartWithOwnCA is like StartAt, but the root looks like one that a plane has created, so agents tolerate a wrong clock.
func StartWithOwnCA(t testing.TB, ahead time.Duration) (*Plane, wire.Credential) {
	t.Helper()
	return start(t, ahead, cahint.PlaneRootNamePrefix+"1")
}

func start(t testing.TB, ahead time.Duration, rootName string) (*Plane, wire.Credential) {
	t.Helper()
	p := &Plane{ahead: ahead, Machine: wire.NewMachineID(), Generation: 1, IntervalS: 1, TestFloorS: 0.1}
	first := secret.New("fm_")
	p.Current = first.Digest()
	root, cert := certificate(t, time.Now().Add(ahead), rootName)
	p.Roots = root
	p.server = httptest.NewUnstartedServer(http.HandlerFunc(p.serve))
	p.server.TLS = &tls.Config{Certificates: []tls.Certificate{cert}, MinVersion: tls.VersionTLS13}
	p.server.Config.ErrorLog = log.New(io.Discard, "", 0)
	p.server.StartTLS()

	p.URL = p.server.URL
	t.Cleanup(p.server.Close)

	return p, wire.Credential{Schema: wire.SchemaCredential, MachineID: p.Machine, Generation: 1, Secret: first.Reveal(),
		Plane: wire.PlaneEndpoint{URL: p.URL, RootsPEM: root}}
}

// TLS returns the configuration of the listener, with the plane's certificate.
func (p *Plane) TLS() *tls.Config { return p.server.TLS.Clone() }

// Addr returns the address of the listener.
func (p *Plane) Addr() string { return p.server.Listener.Addr().String() }

// CloseConnections closes every connection, as a restart of the plane would.
func (p *Plane) CloseConnections() { p.server.CloseClientConnections() }

func certificate(t testing.TB, now time.Time, rootName string) (rootPEM string, leaf tls.Certificate) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	root := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: rootName},
		NotBefore: now.Add(-72 * time.Hour), NotAfter: now.Add(14 * 24 * time.Hour), IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign}
	der, err := x509.CreateCertificate(rand.Reader, root, root, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}

	leafKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	tmpl := &x509.Certificate{SerialNumber: big.NewInt(2), NotBefore: root.NotBefore, NotAfter: root.NotAfter,
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	leafDER, err := x509.CreateCertificate(rand.Reader, tmpl, root, &leafKey.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}

	rootPEM = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	return rootPEM, tls.Certificate{Certificate: [][]byte{leafDER, der}, PrivateKey: leafKey}
}

// Seen returns the requests so far.
func (p *Plane) Seen() []Seen {
	p.Lock()
	defer p.Unlock()
	return append([]Seen(nil), p.seen...)
}

// Count returns the number of requests. The caller must hold the lock.
func (p *Plane) Count() int { return len(p.seen) }

// Await waits for a request that ok() accepts, and returns it.
func (p *Plane) Await(t testing.TB, what string, ok func(Seen) bool) Seen {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		for _, s := range p.Seen() {
			if ok(s) {
				return s
			}
		}
	}
	t.Fatalf("the plane did not receive %s; it received %d requests, the last ones are %+v", what, len(p.Seen()), tail(p.Seen()))
	return Seen{}
}

func tail(s []Seen) []Seen { return s[max(0, len(s)-3):] }

func (p *Plane) serve(w http.ResponseWriter, r *http.Request) {
	b, _ := io.ReadAll(io.LimitReader(r.Body, 1<<20))
	p.Lock()
	s := Seen{At: time.Now(), Path: r.URL.Path}
	s.Mark, _ = wire.ParseCheckInHeader(r.Header.Get(wire.HeaderCheckIn))
	json.Unmarshal(b, &s.Body)
	answer := p.Answer
	p.Unlock()

	r.Body = io.NopCloser(bytes.NewReader(b))
	rec := &recorder{ResponseWriter: w, status: http.StatusOK}
	lose := false
	if answer == nil || !answer(rec, r) {
		p.Lock()
		s.Generation = p.answer(rec, r, b)
		lose = p.LoseAnswers
		p.Unlock()
	}

	s.Status = rec.status
	p.record(s)
	if lose {
		panic(http.ErrAbortHandler)
	}
	rec.flush()
}

func (p *Plane) record(s Seen) {
	p.Lock()
	defer p.Unlock()
	p.seen = append(p.seen, s)
}

// recorder stores a response until the plane has decided whether to send it.
type recorder struct {
	http.ResponseWriter
	status int
	body   []byte
}

func (r *recorder) WriteHeader(status int) { r.status = status }
func (r *recorder) Write(b []byte) (int, error) {
	r.body = append(r.body, b...)
	return len(b), nil
}
func (r *recorder) flush() {
	r.ResponseWriter.WriteHeader(r.status)
	r.ResponseWriter.Write(r.body)
}

// Refuse writes an error document.
func Refuse(w http.ResponseWriter, status int, code, machine string) {
	w.Header().Set("Content-Type", "application/json")
	b, _ := json.Marshal(wire.Error{Error: wire.ErrorDetail{Code: code, Machine: machine}})
	w.WriteHeader(status)
	w.Write(b)
}

// answer handles a request and returns the generation of the presented credential. The caller
// must hold the lock.
func (p *Plane) answer(w http.ResponseWriter, r *http.Request, body []byte) (generation int64) {
	id, sec, _ := strings.Cut(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "), ".")
	d := secret.FromString(sec).Digest()
	known := id == p.Machine

	var behind bool
	for _, o := range p.Old {
		behind = behind || o == d
	}

	switch {
	case known && d == p.Current:
		generation = p.Generation
	case known && !p.Next.IsZero() && d == p.Next:
		generation = p.Generation + 1
	}

	switch {
	case p.Deleted && (generation > 0 || behind):
		Refuse(w, http.StatusGone, wire.CodeRevoked, p.Machine)
	case generation == 0 && behind:
		Refuse(w, http.StatusConflict, wire.CodeBehind, "")
	case generation == 0:
		Refuse(w, http.StatusUnauthorized, wire.CodeUnauthorized, "")
	case r.URL.Path == wire.PathCheckIn:
		p.promote(generation)
		p.marks++
		b, _ := json.Marshal(wire.CheckAnswer{
			MachineID:            p.Machine,
			CredentialGeneration: generation,
			IntervalS:            p.IntervalS,
			MinGapS:              p.TestFloorS,
			TestIntervalFloorS:   p.TestFloorS,
			EchoMark:             "m" + strconv.Itoa(p.marks),
			PlaneTime:            time.Now().Add(p.ahead),
			Requests:             p.Requests,
			OrdersWaiting:        p.OrdersWaiting,
		})

		w.Write(b)
	case r.URL.Path == wire.PathRotate:
		var req wire.RotateRequest
		json.Unmarshal(body, &req)
		p.promote(generation)
		dig, err := secret.ParseDigest(req.NewSecretDigest)
		if err != nil || req.NewGeneration != p.Generation+1 {
			Refuse(w, http.StatusBadRequest, wire.CodeBadRequest, "")
			return generation
		}
		p.Next = dig
		b, _ := json.Marshal(wire.RotateAnswer{MachineID: p.Machine, NewGeneration: req.NewGeneration})
		w.Write(b)
	default:
		Refuse(w, http.StatusNotFound, wire.CodeNotFound, "")
	}

	return generation
}

// promote makes the next generation the current one if the request used it.
func (p *Plane) promote(generation int64) {
	if generation == p.Generation+1 {
		p.Old = append(p.Old, p.Current)
		p.Current, p.Next, p.Generation = p.Next, secret.Digest{}, generation
	}
}
