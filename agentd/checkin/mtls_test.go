package checkin

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"math/big"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// row is the record of one machine in an in-memory plane with two listeners. It follows the rules
// of planed's package machinecred in a simplified form.
type row struct {
	t  *testing.T
	mu sync.Mutex

	generation    int64
	secret, next  secret.Digest
	mtls          bool
	key, nextKey  []byte // SubjectPublicKeyInfo
	request       *time.Time
	kind          string
	lifetime      time.Duration
	down          bool // the mutual TLS listener is down
	loseMove      bool // lose the answer of the next check-in that changes the credential
	expiredAlerts int
	url           string        // the URL that the plane names for its mutual TLS listener
	dialed        []string      // the URLs at which the machine presented a certificate
	interval      float64       // seconds between two check-ins
	claims        int64         // if not 0, answers to check-ins report this generation instead of the real one
	lie           time.Duration // offset of the plane's clock; it is added to all times in the plane's answers
	hostile       *hostile      // if set, it answers in place of the plane

	checkIns, refused, missed int // number of accepted, refused and unanswered check-ins
	last                      time.Time
	widest                    time.Duration
	issuer                    *ecdsa.PrivateKey
}

// side is a client of one of the two listeners.
type side struct {
	*row
	source func() *tls.Certificate // nil for the listener that accepts bearer tokens
}

func unauthorized() error {
	return &plane.Refusal{Code: wire.CodeUnauthorized, HTTPStatus: http.StatusUnauthorized}
}

// holder returns the key that a connection presents.
func (s side) holder() ([]byte, error) {
	if s.down {
		return nil, errors.New("connection refused")
	}

	c := s.source()
	if c == nil {
		return nil, errors.New("no certificate")
	}

	if time.Now().After(c.Leaf.NotAfter) {
		s.expiredAlerts++
		return nil, expiredAlert
	}

	return c.Leaf.RawSubjectPublicKeyInfo, nil
}

func (s side) CheckIn(_ context.Context, c credential.Credential, _ wire.CheckInHeader, body []byte) (*wire.CheckAnswer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.hostile != nil {
		return s.hostile.checkIn(s, c)
	}

	was := struct {
		mtls       bool
		generation int64
		key        []byte
	}{s.mtls, s.generation, s.key}

	answer, err := s.judge(c, body)
	var no *plane.Refusal
	switch {
	case err == nil:
		s.checkIns++
		now := time.Now()
		if !s.last.IsZero() {
			s.widest = max(s.widest, now.Sub(s.last))
		}
		s.last = now
		if s.loseMove && (s.mtls != was.mtls || s.generation != was.generation || !bytes.Equal(s.key, was.key)) {
			s.loseMove = false
			return nil, errors.New("the answer is lost")
		}
	case errors.As(err, &no):
		s.refused++
	default:
		s.missed++
	}

	return answer, err
}

func (s side) judge(c credential.Credential, body []byte) (*wire.CheckAnswer, error) {
	if s.source != nil {
		key, err := s.holder()
		switch {
		case err != nil:
			return nil, err
		case bytes.Equal(key, s.nextKey):
			s.key, s.nextKey, s.mtls = key, nil, true
		case !bytes.Equal(key, s.key):
			return nil, &plane.Refusal{Code: wire.CodeBehind, HTTPStatus: http.StatusConflict}
		}
	} else {
		switch d := c.Secret.Digest(); {
		case d == s.next && (!s.mtls || s.kind == wire.KindBearer):
			s.secret, s.next = s.next, secret.Digest{}
			s.generation++
			if s.mtls {
				s.mtls, s.key, s.nextKey = false, nil, nil
			}
		case d != s.secret || s.mtls:
			return nil, unauthorized()
		}
	}

	var b wire.CheckBody
	json.Unmarshal(body, &b)
	if at := b.EchoedRequests.RotateRequestedAt; at != nil && s.request != nil && at.Equal(*s.request) && (s.kind == "" || s.mtls == (s.kind == wire.KindMTLS)) {
		s.request, s.kind = nil, ""
	}

	return &wire.CheckAnswer{
		MachineID:            c.MachineID,
		CredentialGeneration: cmp.Or(s.claims, s.generation),
		IntervalS:            s.interval,
		MinGapS:              10,
		EchoMark:             "m",
		PlaneTime:            time.Now().Add(s.lie),
		Requests:             wire.Requests{RotateRequestedAt: s.request, RotateToKind: s.kind},
	}, nil
}

func (s side) RegisterNextSecret(_ context.Context, c credential.Credential, req wire.RotateRequest) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.hostile != nil {
		return s.hostile.rotate(c, req)
	}

	if s.source != nil {
		if key, err := s.holder(); err != nil || !bytes.Equal(key, s.key) {
			return unauthorized()
		}
	} else if s.mtls || c.Secret.Digest() != s.secret {
		return unauthorized()
	}

	d, err := secret.ParseDigest(req.NewSecretDigest)
	if err == nil && d != s.secret {
		s.next = d
	}

	return err
}

func (s side) RequestCertificate(_ context.Context, c credential.Credential, req wire.CertificateRequest) (*wire.CertificateAnswer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.hostile != nil {
		return s.hostile.certify(s, c, req)
	}

	d := c.Secret.Digest()
	if d != s.secret && d != s.next {
		return nil, unauthorized()
	}

	block, _ := pem.Decode([]byte(req.CSR))
	r, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil || r.CheckSignature() != nil {
		return nil, errors.New("no request")
	}

	if key := r.RawSubjectPublicKeyInfo; !bytes.Equal(key, s.key) && !bytes.Equal(key, s.nextKey) {
		held := false
		if s.source != nil {
			h, err := s.holder()
			held = err == nil && bytes.Equal(h, s.key)
		}
		if !(s.mtls && held) && !(!s.mtls && s.kind == wire.KindMTLS) {
			return nil, unauthorized()
		}
		s.nextKey = key
	}

	if d == s.next {
		s.secret, s.next = s.next, secret.Digest{}
		s.generation++
	}

	now := time.Now()
	tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: now.Add(-time.Hour), NotAfter: now.Add(s.lifetime)}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, r.PublicKey, s.issuer)
	return &wire.CertificateAnswer{MachineID: c.MachineID, TokenGeneration: s.generation, MTLSURL: s.url, IssuedAt: now.Add(s.lie), ExpiresAt: now.Add(s.lifetime),
		ChainPEM: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))}, err
}

func (s side) CheckConnection(context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hostile != nil {
		return nil
	}
	_, err := s.holder()
	return err
}

func (side) Close() {}

// ask requests a rotation to a kind of credential, as a person does.
func (r *row) ask(kind string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now().Round(0)
	r.request, r.kind = &now, kind
}

// waitDay waits until the plane has accepted the machine's credential for a day. Meanwhile, the plane
// asks for only one check-in per hour, to keep the test fast.
func (r *row) waitDay() {
	r.withLock(func() { r.interval = 3600 })
	time.Sleep(25 * time.Hour)
	r.withLock(func() { r.interval = 30 })
	time.Sleep(65 * time.Minute)
}

// withLock runs f while it holds the lock of the record.
func (r *row) withLock(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

// withMTLS runs f while a loop is running on a machine that can use mutual TLS. restart() ends the
// loop and starts another one on the same disk.
func withMTLS(t *testing.T, f func(r *row, l *Loop, restart func() *Loop)) {
	t.Helper()
	issuer, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	dir := credential.Dir(t.TempDir())
	first := secret.New("fm_")
	if _, err := credential.Open(dir).Install(&wire.Credential{Schema: wire.SchemaCredential, MachineID: wire.NewMachineID(), Generation: 7,
		Secret: first.Reveal(), Plane: wire.PlaneEndpoint{URL: "https://p.example", RootsPEM: "system"}}, false); err != nil {
		t.Fatal(err)
	}

	synctest.Test(t, func(t *testing.T) {
		r := &row{t: t, interval: 30, generation: 7, secret: first.Digest(), lifetime: 8 * time.Hour, issuer: issuer, url: "https://p.example:9443"}
		var stop func()
		start := func() *Loop {
			s := credential.Open(dir)
			l := &Loop{Credentials: s, BuildBody: func() wire.CheckBody { return wire.CheckBody{HostName: "box"} }, Log: hclog.NewNullLogger(),
				Dial: func(credential.PlaneConfig, *wire.CredentialGate) (PlaneClient, error) { return side{row: r}, nil },
				MutualTLS: &MutualTLS{Certs: certificate.Open(dir, s.MachineID),
					Dial: func(_ credential.PlaneConfig, _ *wire.CredentialGate, url string, source func() *tls.Certificate) (MutualTLSClient, error) {
						r.withLock(func() { r.dialed = append(r.dialed, url) })
						return side{row: r, source: source}, nil
					}}}

			initSteady(l)
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan struct{})
			go func() { l.Run(ctx); close(done) }()
			stop = func() { cancel(); <-done }
			synctest.Wait()
			return l
		}

		l := start()
		f(r, l, func() *Loop { stop(); return start() })
		stop()
	})
}

func TestNoCheckInIsMissedWhileCredentialKindChanges(t *testing.T) { // R9, R20, R27
	withMTLS(t, func(r *row, l *Loop, _ func() *Loop) {
		time.Sleep(time.Minute)
		r.ask(wire.KindMTLS)
		time.Sleep(2 * time.Minute)
		r.withLock(func() {
			if !r.mtls || r.request != nil {
				t.Fatal("the machine does not use mutual TLS")
			}
		})

		r.ask("")
		time.Sleep(2 * time.Minute)
		r.withLock(func() {
			if r.request != nil || r.generation != 8 || !r.mtls {
				t.Errorf("the machine did not rotate: generation %d", r.generation)
			}
		})

		time.Sleep(24 * time.Hour) // three lifetimes of a certificate
		r.ask(wire.KindBearer)
		time.Sleep(2 * time.Minute)

		r.withLock(func() {
			if r.mtls || r.request != nil || r.generation != 9 {
				t.Errorf("the machine did not return to a bearer token: generation %d", r.generation)
			}
			if r.refused+r.missed > 0 || r.widest > 32*time.Second || r.expiredAlerts > 0 {
				t.Errorf("%d checks refused, %d missed, %v between two", r.refused, r.missed, r.widest)
			}
		})

		if l.MutualTLS.Certs.KeyToPresent() != nil || len(l.MutualTLS.Certs.EarlierKeys()) == 0 {
			t.Error("the certificate is still in use")
		}
	})
}

// If the mutual TLS listener is unreachable, the machine keeps its bearer token and reports the
// problem. It changes to mutual TLS when the listener is reachable.
func TestNoCheckInIsMissedWhileMTLSListenerIsUnreachable(t *testing.T) { // R17, R27
	withMTLS(t, func(r *row, l *Loop, _ func() *Loop) {
		r.withLock(func() { r.down = true })
		r.ask(wire.KindMTLS)
		time.Sleep(10 * time.Minute)

		r.withLock(func() {
			if r.mtls || r.refused+r.missed > 0 || r.widest > 32*time.Second {
				t.Errorf("%d refused, %d missed, %v", r.refused, r.missed, r.widest)
			}
			r.down = false
		})

		if l.CertificateProblem() == "" {
			t.Error("the problem is not reported")
		}

		time.Sleep(2 * time.Minute)
		r.withLock(func() {
			if !r.mtls || r.missed > 0 {
				t.Error("the machine does not use mutual TLS although it could")
			}
		})

		if p := l.CertificateProblem(); p != "" {
			t.Errorf(`CertificateProblem: got %q, want ""`, p)
		}
	})
}

// A machine whose certificate expired while it slept recovers by itself, even if
// its clock does not show how long it slept.
func TestMachineWithExpiredCertificateRecovers(t *testing.T) { // R27
	for _, clock := range []string{"right", "frozen"} {
		withMTLS(t, func(r *row, l *Loop, restart func() *Loop) {
			r.ask(wire.KindMTLS)
			time.Sleep(2 * time.Minute)
			r.withLock(func() { r.down = true })
			time.Sleep(9 * time.Hour) // the plane answers neither check-ins nor renewals during this time

			r.withLock(func() {
				r.down, r.checkIns, r.refused = false, 0, 0
				if clock == "frozen" { // the certificate has expired by the plane's clock, but not by the machine's clock
					r.lifetime = -time.Minute
				}
			})

			restart()
			time.Sleep(time.Second)
			r.withLock(func() { r.lifetime = 8 * time.Hour })
			time.Sleep(5 * time.Minute)
			r.withLock(func() {
				if r.checkIns < 5 || !r.mtls || time.Since(r.last) > time.Minute {
					t.Errorf("%s: %d checks since, %d refused", clock, r.checkIns, r.refused)
				}
			})
		})
	}
}

// The plane accepted the first check-in with a new credential and changed the machine record, but the
// answer was lost.
func TestLostAnswerKeepsIdentity(t *testing.T) { // R20, R27
	withMTLS(t, func(r *row, l *Loop, restart func() *Loop) {
		for i, kind := range []string{wire.KindMTLS, wire.KindBearer, wire.KindMTLS, "", wire.KindBearer} {
			time.Sleep(time.Minute)
			r.withLock(func() { r.loseMove = true })
			r.ask(kind)
			lost := func() (lost bool) {
				r.withLock(func() { lost = !r.loseMove })
				return lost
			}

			for end := time.Now().Add(10 * time.Minute); !lost(); time.Sleep(time.Second) {
				if time.Now().After(end) {
					t.Fatalf("%q: the credential did not change", kind)
				}
			}

			if i%2 == 0 { // in every other round, agentd restarts before it learns that the credential changed
				restart()
			}

			r.withLock(func() { r.widest, r.last = 0, time.Now() })
			time.Sleep(5 * time.Minute)
			r.withLock(func() {
				if r.request != nil || r.widest > 80*time.Second || time.Since(r.last) > 40*time.Second {
					t.Errorf("%q: request %v, widest gap %v", kind, r.request, r.widest)
				}
			})
		}
	})
}

// backup is what the plane knows about a machine's credential.
type backup struct {
	generation   int64
	secret, next secret.Digest
	mtls         bool
	key, nextKey []byte
}

func (r *row) backup() (b backup) {
	r.withLock(func() { b = backup{r.generation, r.secret, r.next, r.mtls, r.key, r.nextKey} })
	return b
}

func (r *row) restore(b backup) {
	r.withLock(func() {
		r.generation, r.secret, r.next, r.mtls, r.key, r.nextKey = b.generation, b.secret, b.next, b.mtls, b.key, b.nextKey
		r.request, r.kind, r.last = nil, "", time.Time{}
	})
}

// The machine uses one credential for a day, and then rotates several times. After that, the plane is
// restored from a backup that contains only the first credential.
func TestRestoredPlaneRecognizesCredentialThatLasted(t *testing.T) { // R21, R27
	for _, kind := range []string{wire.KindBearer, wire.KindMTLS, "mtls, and the plane hides the first rotation"} {
		withMTLS(t, func(r *row, l *Loop, restart func() *Loop) {
			time.Sleep(time.Minute)
			if kind != wire.KindBearer {
				r.ask(wire.KindMTLS)
			}

			r.waitDay()
			b := r.backup()
			if kind != wire.KindBearer && kind != wire.KindMTLS {
				r.withLock(func() { r.claims = r.generation })
			}

			for range 4 {
				r.ask("")
				time.Sleep(2 * time.Minute)
				r.withLock(func() { r.claims = 0 })
			}

			r.restore(b)
			time.Sleep(15 * time.Minute)
			r.withLock(func() {
				if r.last.IsZero() || time.Since(r.last) > time.Minute {
					t.Errorf("%s: the plane did not hear from the machine", kind)
				}
			})

			// After the plane has accepted the restored credential for a day, the machine can rotate again.
			r.waitDay()
			restart()
			r.ask("")
			time.Sleep(15 * time.Minute)

			r.withLock(func() {
				if r.request != nil || r.generation != b.generation+1 || r.mtls != b.mtls {
					t.Errorf("%s: the machine did not rotate: generation %d, %v", kind, r.generation, r.request)
				}
				r.widest, r.refused = 0, 0
			})

			time.Sleep(time.Hour)
			r.withLock(func() {
				if r.widest > 32*time.Second || r.refused > 0 {
					t.Errorf("%s: %d checks refused, %v between two", kind, r.refused, r.widest)
				}
			})
		})
	}
}

// The plane is restored from an older backup. If the machine used a bearer token at the time of the
// backup, the plane knows only that token. If the machine used mutual TLS at that time, the plane
// knows only its key.
func TestRestoredPlaneRecognizesMachine(t *testing.T) { // R21, R27
	withMTLS(t, func(r *row, l *Loop, _ func() *Loop) {
		time.Sleep(time.Minute)
		restore := func(b backup) {
			r.restore(b)
			time.Sleep(6 * time.Minute)
			r.withLock(func() {
				if r.last.IsZero() || time.Since(r.last) > time.Minute {
					t.Errorf("the plane did not hear from the machine: %+v", b.mtls)
				}
			})
		}

		before := r.backup()
		r.ask(wire.KindMTLS)
		time.Sleep(2 * time.Minute)
		restore(before)
		r.ask(wire.KindMTLS)
		time.Sleep(2 * time.Minute)

		up := r.backup()
		r.ask(wire.KindBearer)
		time.Sleep(2 * time.Minute)
		r.withLock(func() {
			if r.mtls {
				t.Fatal("the machine still uses mutual TLS")
			}
		})

		restore(up)
		r.withLock(func() {
			if !r.mtls {
				t.Fatal("the machine does not use mutual TLS")
			}
		})

		up = r.backup()
		r.ask("") // asks the machine to replace its key
		time.Sleep(2 * time.Minute)
		restore(up)
	})
}

// countedFS counts the files that are read.
type countedFS struct {
	credential.FS
	reads int
}

func (f *countedFS) Read(name string) ([]byte, error) {
	f.reads++
	return f.FS.Read(name)
}

func TestLoopReadsNoCredentialFiles(t *testing.T) { // R17
	files := &countedFS{FS: credential.Dir(t.TempDir())}
	s := credential.Open(files)
	l := &Loop{Credentials: s, Log: hclog.NewNullLogger(), MutualTLS: &MutualTLS{Certs: certificate.Open(files, s.MachineID)}}
	initSteady(l)
	before := files.reads
	l.reopenClient()
	if n := files.reads - before; n != 0 {
		t.Errorf("the loop read %d files", n)
	}
}
