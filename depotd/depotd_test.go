package depotd

import (
	"context"
	"crypto/ed25519"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/proxy"
	"fleet.example/fleet/core/wire"
)

type fixture struct {
	*depot.Client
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
	f.config = Config{Data: dir + "/data", Signers: dir + "/signers", LimitBytes: 12 << 20, Log: slog.New(slog.DiscardHandler), Now: now}
	f.allow(f.signer)
	f.start()
	t.Cleanup(func() { f.stop() })
	return f
}

func (f *fixture) allow(signer ssh.Signer) {
	must(f.t, os.WriteFile(f.config.Signers, ssh.MarshalAuthorizedKey(signer.PublicKey()), 0o600))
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
	f.Client = depot.NewClient(depot.Place{URL: "https://" + listener.Addr().String(), Pin: server.Pin()}, proxy.Setting{}, "")
	f.stop = func() {
		f.Close()
		cancel()
		must(f.t, <-served)
		server.Close()
	}
}

func request(t *testing.T, c *depot.Client, signer ssh.Signer, namespace string, life time.Duration, limit int64) depot.SignedRequest {
	r, err := c.SignRequest(time.Now().Add(life), limit, func(m []byte) ([]byte, error) { return artifact.Sign(m, signer, namespace) })
	must(t, err)
	return r
}

func (f *fixture) room(limit int64) depot.Room {
	room, err := f.MakeRoom(f.t.Context(), request(f.t, f.Client, f.signer, wire.NamespaceRoom, time.Hour, limit))
	must(f.t, err)
	return room
}

func (f *fixture) put(room depot.Room, o depot.Object, data string) error {
	return f.Put(f.t.Context(), room.Token(o.Slot), o, []byte(data))
}

func newObject() depot.Object { return depot.Object{Slot: depot.RandomSlot(), Stream: depot.Output} }

func wantStatus(t *testing.T, err error, status int) {
	t.Helper()
	if refusal, refused := errors.AsType[*depot.Refusal](err); !refused || refusal.Status != status {
		t.Errorf("want status %d, got %v", status, err)
	}
}

func TestOnlySignersMakeRoom(t *testing.T) {
	f := newFixture(t)
	elsewhere := depot.NewClient(depot.Place{Pin: "sha256:00"}, proxy.Setting{}, "")
	for name, c := range map[string]struct {
		request depot.SignedRequest
		status  int
	}{
		"stranger":        {request(t, f.Client, newSigner(t), wire.NamespaceRoom, time.Hour, 1), http.StatusForbidden},
		"other namespace": {request(t, f.Client, f.signer, wire.NamespaceLogin, time.Hour, 1), http.StatusBadRequest},
		"other depot":     {request(t, elsewhere, f.signer, wire.NamespaceRoom, time.Hour, 1), http.StatusBadRequest},
		"too long":        {request(t, f.Client, f.signer, wire.NamespaceRoom, maxRoomLife+time.Hour, 1), http.StatusBadRequest},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := f.MakeRoom(t.Context(), c.request)
			wantStatus(t, err, c.status)
		})
	}
	f.ahead.Store(int64(2 * time.Hour))
	_, err := f.MakeRoom(t.Context(), request(t, f.Client, f.signer, wire.NamespaceRoom, 24*time.Hour, 1))
	wantStatus(t, err, http.StatusBadRequest)
}

func TestTokenWritesOnlyItsSlot(t *testing.T) {
	f := newFixture(t)
	room := f.room(1 << 20)
	own := newObject()
	wantStatus(t, f.Put(t.Context(), room.Token(own.Slot), newObject(), nil), http.StatusForbidden)
	own.Stream = "../../x"
	if f.put(room, own, "data") == nil {
		t.Error("the depot has accepted a name with dots")
	}
	f.allow(newSigner(t))
	wantStatus(t, f.put(room, newObject(), "data"), http.StatusForbidden)
}

func TestObjectsSurviveRestartUnchanged(t *testing.T) {
	f := newFixture(t)
	room := f.room(1 << 20)
	o := newObject()
	pin := f.server.Pin()
	must(t, f.put(room, o, "first"))
	f.stop()
	f.start()
	must(t, f.put(room, o, "second"))
	if data, err := f.Get(t.Context(), o); string(data) != "first" || f.server.Pin() != pin {
		t.Errorf("want the first content and the same pin, got %q, %v", data, err)
	}
	if used := f.server.store.used.Load(); used != depot.Cost(5) {
		t.Errorf("the depot counts %d bytes", used)
	}
}

func TestLimitsHold(t *testing.T) {
	f := newFixture(t)
	small := f.room(depot.Cost(1))
	large := f.room(1 << 30)
	o := newObject()
	must(t, f.put(small, o, "a"))
	o.Number++
	wantStatus(t, f.put(small, o, "b"), http.StatusRequestEntityTooLarge)
	wantStatus(t, f.put(large, newObject(), strings.Repeat("x", depot.MaxObject+1)), http.StatusRequestEntityTooLarge)
	must(t, f.put(large, newObject(), strings.Repeat("x", depot.MaxObject)))
	wantStatus(t, f.put(large, newObject(), strings.Repeat("x", depot.MaxObject)), http.StatusInsufficientStorage)
}

func TestExpiredObjectsAreRemoved(t *testing.T) {
	f := newFixture(t)
	room := f.room(1 << 20)
	o := newObject()
	must(t, f.put(room, o, "data"))
	must(t, f.server.store.sweep(f.config.Now()))
	_, err := f.Get(t.Context(), o)
	must(t, err)

	f.ahead.Store(int64(2 * time.Hour))
	if _, err := f.Get(t.Context(), o); !errors.Is(err, depot.ErrMissing) {
		t.Errorf("want no object, got %v", err)
	}
	wantStatus(t, f.put(room, newObject(), "late"), http.StatusGone)
	must(t, f.server.store.sweep(f.config.Now()))
	if left, _ := filepath.Glob(f.config.Data + "/slots/*"); len(left) > 0 || f.server.store.used.Load() != 0 {
		t.Errorf("%v and %d bytes are left", left, f.server.store.used.Load())
	}
}

func TestClientChecksPin(t *testing.T) {
	place := newFixture(t).Place()
	place.Pin = "sha256:" + strings.Repeat("0", 64)
	if err := depot.NewClient(place, proxy.Setting{}, "").Reach(t.Context()); !errors.Is(err, depot.ErrPin) {
		t.Errorf("want a wrong pin, got %v", err)
	}
}

func TestOpenRefusesDirectoryWithOtherFiles(t *testing.T) {
	config := newFixture(t).config
	config.Data = filepath.Dir(config.Signers)
	if _, err := Open(config); err == nil || !strings.Contains(err.Error(), "neither empty") {
		t.Errorf("want a refusal, got %v", err)
	}
}
