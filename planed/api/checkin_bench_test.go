package api

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/gatetoken"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store/bolt"
)

type discard struct{ h http.Header }

func (d *discard) Header() http.Header         { return d.h }
func (d *discard) Write(b []byte) (int, error) { return len(b), nil }
func (d *discard) WriteHeader(int)             {}

// readOnce is the body of a request. Like net/http, it returns io.EOF together with the last byte.
type readOnce struct{ *bytes.Reader }

func (b readOnce) Read(p []byte) (int, error) {
	n, _ := b.Reader.Read(p)
	if b.Len() == 0 {
		return n, io.EOF
	}
	return n, nil
}

func (b readOnce) Close() error { return nil }

// BenchmarkPlainCheckIn measures the handler without net/http and TLS.
// contrib/bench/planebench measures complete requests.
func BenchmarkPlainCheckIn(b *testing.B) {
	b.Run("open", func(b *testing.B) { benchmarkCheckIn(b, nil, "", 0, false) })
	b.Run("short", func(b *testing.B) { benchmarkCheckIn(b, nil, "", 0, true) })
	b.Run("100000 waiting orders", func(b *testing.B) { benchmarkCheckIn(b, nil, "", 100_000, false) })
	b.Run("gated", func(b *testing.B) {
		_, g, old, _ := twoTokens(b)
		benchmarkCheckIn(b, g, old, 0, false)
	})
}

// BenchmarkAuthenticate measures how long it takes to authenticate a check-in. The gate token is compared with two
// digests, and the credential with all digests in the machine's row.
func BenchmarkAuthenticate(b *testing.B) {
	_, g, old, _ := twoTokens(b)
	a := &API{Gate: g}
	s := secret.New("fm_")
	row := machinecred.NewRow(s.Digest())
	req := httptest.NewRequest("POST", wire.PathCheckIn, nil)
	req.Header.Set("Authorization", "Bearer "+wire.NewMachineID()+"."+s.Reveal())
	req.Header.Set(wire.HeaderGate, old)

	c := &call{r: req}
	b.ReportAllocs()
	for b.Loop() {
		if passed, _ := a.passesGate(&Route{Path: wire.PathCheckIn}, c); !passed {
			b.Fatal("the gate is closed")
		}
		_, presented := parseMachineBearer(c.r)
		if row.ClassifySecret(presented) != machinecred.Current {
			b.Fatal("the credential is refused")
		}
	}
}

// leaveOrders submits one order for the machine with this ID, and one for each of n-1 new machines.
func leaveOrders(b *testing.B, st *bolt.Store, id string, n int) {
	by, now := machine.Requester{AuditActor: "person:dana", Person: "dana"}, time.Now()
	var wg sync.WaitGroup
	for first := range 256 { // submit in parallel, so that the store commits many changes together
		wg.Go(func() {
			for i := first; i < n; i += 256 {
				to := id
				if i > 0 {
					did, err := st.Admit(b.Context(), machine.Admission{
						By:               by,
						Installation:     secret.New("").Digest(),
						CredentialDigest: secret.New("fm_").Digest(),
					}, now)
					if err != nil {
						b.Error(err)
						return
					}
					to = did.Row.ID
				}

				if _, _, err := st.SubmitOrder(b.Context(), submission(to, "a", now.Add(24*time.Hour)), by, now); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}

	wg.Wait()
}

func benchmarkCheckIn(b *testing.B, g *gatetoken.Gate, token string, orders int, short bool) {
	st, err := bolt.Open(filepath.Join(b.TempDir(), "db"), bolt.Options{Create: true})
	if err != nil {
		b.Fatal(err)
	}
	defer st.Close()

	a := New(Config{
		Gate:          g,
		Store:         st,
		URL:           "https://plane.example",
		CheckInPolicy: machine.Policy{ConfiguredInterval: 30 * time.Second},
		Log:           hclog.NewNullLogger(),
		Now:           time.Now,
	})

	h := a.Handler()
	s := secret.New("fm_")
	did, err := st.Admit(context.Background(), machine.Admission{
		By:               machine.Requester{Person: "dana"},
		Installation:     secret.New("").Digest(),
		CredentialDigest: s.Digest(),
	}, time.Now())
	if err != nil {
		b.Fatal(err)
	}

	leaveOrders(b, st, did.Row.ID, orders)
	body := []byte(`{"name":"box","level":2,"version":"1.0.0","os":"linux","arch":"amd64","lifecycle":{"state":"running","reason":null},"readiness":{"blockers":[]}}`)
	req := httptest.NewRequest("POST", wire.PathCheckIn, nil)
	req.Header.Set("Authorization", "Bearer "+did.Row.ID+"."+s.Reveal())
	if token != "" {
		req.Header.Set(wire.HeaderGate, token)
	}

	var seq uint64
	send := func(w http.ResponseWriter) {
		seq++
		req.Header[wire.HeaderCheckIn] = []string{fmt.Sprintf("instance=a; seq=%d; mark=abcdefghijklmnop; clock=2026-01-02T03:04:05.123456789Z", seq)}
		req.Body = readOnce{bytes.NewReader(body)}
		req.ContentLength = int64(len(body))
		h.ServeHTTP(w, req)
	}

	rec := httptest.NewRecorder()
	if send(rec); rec.Code != http.StatusOK {
		b.Fatalf("NewRecorder: got status %v, body %v; want status 200", rec.Code, rec.Body)
	}

	if short {
		delete(req.Header, wire.HeaderCheckIn)
		checkIn := wire.ShortCheckIn{Header: wire.CheckInHeader{AgentRunID: "a", LastMark: "abcdefgh", MachineTime: time.Now()}, BodyDigest: wire.NewShortBodyDigest(body)}
		send = func(w http.ResponseWriter) {
			seq++
			checkIn.Header.Seq = seq
			line := checkIn.Encode()
			req.Body, req.ContentLength = readOnce{bytes.NewReader(line)}, int64(len(line))
			h.ServeHTTP(w, req)
		}

		rec = httptest.NewRecorder()
		send(rec)
		if rec.Code != http.StatusNoContent {
			b.Fatalf("got status %v, body %v; want status 204", rec.Code, rec.Body)
		}
	}

	w := &discard{http.Header{}}
	b.ReportAllocs()
	for b.Loop() {
		send(w)
	}
}
