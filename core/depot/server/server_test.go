package server

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
)

type fixture struct {
	depot.BuiltIn
	url    string
	t      *testing.T
	config Config
	server *Server
	signer ssh.Signer
	ahead  atomic.Int64 // how far the depot's clock is ahead
	stop   func()
}

func newSigner(t *testing.T) ssh.Signer {
	_, key, err := ed25519.GenerateKey(nil)
	must(t, err)
	signer, err := ssh.NewSignerFromKey(key)
	must(t, err)
	return signer
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newFixture(t *testing.T) *fixture {
	dir := t.TempDir()
	f := &fixture{t: t, signer: newSigner(t)}
	now := func() time.Time { return time.Now().Add(time.Duration(f.ahead.Load())) }
	f.config = Config{DataDir: dir + "/data", SignersFile: dir + "/signers", LimitBytes: 12 << 20, Log: slog.New(slog.DiscardHandler), Now: now}
	f.allow(f.signer)
	f.start()
	t.Cleanup(func() { f.stop() })
	return f
}

func (f *fixture) allow(signer ssh.Signer) {
	must(f.t, os.WriteFile(f.config.SignersFile, ssh.MarshalAuthorizedKey(signer.PublicKey()), 0o600))
}

func (f *fixture) start() {
	server, err := Open(f.config)
	must(f.t, err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(f.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	served := make(chan error)
	go func() { served <- server.Serve(ctx, listener) }()

	f.server = server
	f.url = "https://" + listener.Addr().String()
	f.Client = depot.NewClient(f.url, server.Pin(), depot.Route{})

	f.stop = func() {
		f.Close()
		cancel()
		must(f.t, <-served)
		server.Close()
	}
}

func need(signer ssh.Signer, namespace string, lifetime time.Duration, limit int64) depot.ReserveOptions {
	sign := func(message []byte) ([]byte, error) { return artifact.Sign(message, signer, namespace) }
	return depot.ReserveOptions{Until: time.Now().Add(lifetime), SlotLimitBytes: limit, Sign: sign}
}

func (f *fixture) reservation(limit int64) depot.Reservation {
	reservation, err := f.Reserve(f.t.Context(), need(f.signer, wire.NamespaceRoom, time.Hour, limit))
	must(f.t, err)
	return reservation
}

func (f *fixture) put(reservation depot.Reservation, o depot.Object, data string) error {
	return f.putWith(reservation, o.Slot, o, data)
}

// putWith uses the grant for a slot, which may not be the object's.
func (f *fixture) putWith(reservation depot.Reservation, slot depot.Slot, o depot.Object, data string) error {
	grant, err := reservation.Grant(slot)
	must(f.t, err)
	grant.URL = f.url // a restart changes the port
	writer := depot.NewSlotWriter(&grant, depot.Route{})
	defer writer.Close()
	return writer.Put(f.t.Context(), o, []byte(data))
}

func newObject() depot.Object {
	return depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamOutput}
}

func wantStatus(t *testing.T, err error, status int) {
	t.Helper()
	if refusal, refused := errors.AsType[*depot.Refusal](err); !refused || refusal.Status != status {
		t.Errorf("want status %d, got %v", status, err)
	}
}

func TestOnlySignersGetReservations(t *testing.T) {
	f := newFixture(t)
	for name, c := range map[string]struct {
		need   depot.ReserveOptions
		status int
	}{
		"stranger":        {need(newSigner(t), wire.NamespaceRoom, time.Hour, 1), http.StatusForbidden},
		"other namespace": {need(f.signer, wire.NamespaceLogin, time.Hour, 1), http.StatusBadRequest},
		"too long":        {need(f.signer, wire.NamespaceRoom, depot.MaxReservationLifetime+time.Hour, 1), http.StatusBadRequest},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := f.Reserve(t.Context(), c.need)
			wantStatus(t, err, c.status)
		})
	}

	f.ahead.Store(int64(2 * time.Hour))
	_, err := f.Reserve(t.Context(), need(f.signer, wire.NamespaceRoom, 24*time.Hour, 1))
	wantStatus(t, err, http.StatusBadRequest)
}

func TestRequestForAnotherDepotIsRefused(t *testing.T) {
	f := newFixture(t)
	for pin, status := range map[string]int{f.server.Pin(): http.StatusOK, "sha256:00": http.StatusBadRequest} {
		text, err := json.Marshal(depot.ReservationRequest{DepotPin: pin, SignedAt: time.Now(), Until: time.Now().Add(time.Hour), SlotLimitBytes: 1})
		must(t, err)
		signature, err := artifact.Sign(text, f.signer, wire.NamespaceRoom)
		must(t, err)
		body, err := json.Marshal(depot.SignedRequest{SignedText: text, Signature: string(signature)})
		must(t, err)
		answer := httptest.NewRecorder()
		f.server.routes().ServeHTTP(answer, httptest.NewRequest(http.MethodPost, depot.PathRooms, bytes.NewReader(body)))
		if answer.Code != status {
			t.Errorf("%s: want status %d, got %d", pin, status, answer.Code)
		}
	}
}

func TestTokenWritesOnlyItsSlot(t *testing.T) {
	f := newFixture(t)
	reservation := f.reservation(1 << 20)
	own := newObject()
	wantStatus(t, f.putWith(reservation, own.Slot, newObject(), "data"), http.StatusForbidden)
	own.Stream = "../../x"
	if f.put(reservation, own, "data") == nil {
		t.Error("the depot has accepted a name with dots")
	}
	f.allow(newSigner(t))
	wantStatus(t, f.put(reservation, newObject(), "data"), http.StatusForbidden)
}

func TestObjectsSurviveRestartUnchanged(t *testing.T) {
	f := newFixture(t)
	reservation := f.reservation(1 << 20)
	o := newObject()
	pin := f.server.Pin()
	must(t, f.put(reservation, o, "first"))
	f.stop()
	f.start()
	must(t, f.put(reservation, o, "second"))
	if data, err := f.Get(t.Context(), o); string(data) != "first" || f.server.Pin() != pin {
		t.Errorf("want the first content and the same pin, got %q, %v", data, err)
	}

	if used := f.server.slotStore.usedBytes.Load(); used != depot.QuotaCost(5) {
		t.Errorf("the depot counts %d bytes", used)
	}
}

func TestLimitsHold(t *testing.T) {
	f := newFixture(t)
	small := f.reservation(depot.QuotaCost(1))
	large := f.reservation(1 << 30)
	o := newObject()
	must(t, f.put(small, o, "a"))
	o.SequenceNumber++
	wantStatus(t, f.put(small, o, "b"), http.StatusRequestEntityTooLarge)
	wantStatus(t, f.put(large, newObject(), strings.Repeat("x", depot.MaxObjectBytes+1)), http.StatusRequestEntityTooLarge)
	must(t, f.put(large, newObject(), strings.Repeat("x", depot.MaxObjectBytes)))
	wantStatus(t, f.put(large, newObject(), strings.Repeat("x", depot.MaxObjectBytes)), http.StatusInsufficientStorage)
}

func TestExpiredObjectsAreRemoved(t *testing.T) {
	f := newFixture(t)
	reservation := f.reservation(1 << 20)
	o := newObject()
	must(t, f.put(reservation, o, "data"))
	must(t, f.server.slotStore.removeExpiredSlots(f.config.Now()))
	_, err := f.Get(t.Context(), o)
	must(t, err)

	f.ahead.Store(int64(2 * time.Hour))
	if _, err := f.Get(t.Context(), o); !errors.Is(err, depot.ErrObjectNotFound) {
		t.Errorf("want no object, got %v", err)
	}
	wantStatus(t, f.put(reservation, newObject(), "late"), http.StatusGone)
	must(t, f.server.slotStore.removeExpiredSlots(f.config.Now()))
	if left, _ := filepath.Glob(f.config.DataDir + "/slots/*"); len(left) > 0 || f.server.slotStore.usedBytes.Load() != 0 {
		t.Errorf("%v and %d bytes are left", left, f.server.slotStore.usedBytes.Load())
	}
}

func TestClientChecksPin(t *testing.T) {
	client := depot.NewClient(newFixture(t).url, "sha256:"+strings.Repeat("0", 64), depot.Route{})
	if _, err := client.Download(t.Context(), "/"); !errors.Is(err, depot.ErrPinMismatch) {
		t.Errorf("want a wrong pin, got %v", err)
	}
}

func TestOpenRefusesDirectoryWithOtherFiles(t *testing.T) {
	config := newFixture(t).config
	config.DataDir = filepath.Dir(config.SignersFile)
	if _, err := Open(config); err == nil || !strings.Contains(err.Error(), "not empty") {
		t.Errorf("want a refusal, got %v", err)
	}
}
