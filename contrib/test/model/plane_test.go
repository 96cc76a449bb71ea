//go:build integration

package model

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/planed/api"
	"fleet.example/fleet/planed/gatetoken"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/signedconfig"
	"fleet.example/fleet/planed/store/bolt"
)

var owner = machine.Requester{AuditActor: "person:dana", Person: "dana", HasOwnerRole: true}

// plane is planed's API with its store. The store's file survives a kill unchanged.
type plane struct {
	dir    string
	opened int
	store  *bolt.Store
	under  sync.WaitGroup // running requests

	mu      sync.Mutex // guards the fields that requests read
	handler http.Handler
	down    bool

	// gateFile and gate are set if the plane requires a gate token (gate_test.go). engine and mortal
	// are set in all tests of rotations.
	gateFile string
	gate     *gatetoken.Gate
	engine   *rotation.Engine
	mortal   mortal

	// moves and urlSetting are set in tests that change the plane's URL (url_test.go).
	moves      bool
	urlSetting *signedconfig.URL
}

func newPlane(dir string) (*plane, error) {
	p := &plane{dir: dir}
	return p, p.open(true)
}

func newGatedPlane(dir string) (*plane, error) {
	p := &plane{dir: dir, gateFile: filepath.Join(dir, "gate")}
	if err := gatetoken.CreateFile(p.gateFile, 1); err != nil {
		return nil, err
	}
	return p, p.open(true)
}

func (p *plane) path() string { return filepath.Join(p.dir, "db"+strconv.Itoa(p.opened)) }

func (p *plane) open(create bool) error {
	st, err := bolt.Open(p.path(), bolt.Options{Create: create, FlushInterval: 10 * time.Minute})
	if err != nil {
		return err
	}

	p.store = st
	// The following steps run without p.mu, which is safe because no request is running yet. They must not wait while
	// holding p.mu, because a goroutine that blocks on a mutex stops synctest's clock.
	if p.gateFile != "" {
		if err := p.openGate(); err != nil {
			return err
		}
	}

	if p.moves {
		if err := p.openURL(); err != nil {
			return err
		}
	}

	a := api.New(api.Config{Gate: p.gate, RotatableURL: p.urlSetting, Store: st, URL: "https://plane.example", CheckInPolicy: machine.Policy{ConfiguredInterval: 30 * time.Second},
		Version: "1", Log: hclog.NewNullLogger(), Now: time.Now})
	if p.engine != nil {
		a.RegisterRotation(p.engine)
	}

	h := a.Handler()
	p.mu.Lock()
	defer p.mu.Unlock()

	p.handler = h
	return nil
}

// p.kill stops the plane at once and starts it again with the files that it left.
func (p *plane) kill() error { return p.restart(nil) }

// p.restart stops the plane at once and starts it again. If backup is not nil, it replaces the content of
// the plane's store.
func (p *plane) restart(backup []byte) error {
	was := p.setDown(true)
	defer p.setDown(was)

	p.under.Wait()
	b, err := os.ReadFile(p.path())
	if err != nil {
		return err
	}
	if backup != nil {
		b = backup
	}

	old := p.path()
	if err := errors.Join(p.store.Close(), os.Remove(old)); err != nil {
		return err
	}

	p.opened++
	if err := os.WriteFile(p.path(), b, 0o600); err != nil {
		return err
	}

	return p.open(false)
}

func (p *plane) setDown(down bool) (was bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	was, p.down = p.down, down
	return was
}

// message is a request from a machine. The network can hold it and deliver it again.
type message struct {
	method string
	path   string
	header http.Header
	body   []byte
	host   string // "" means the plane's first host
}

// p.deliver lets the plane answer the message. It returns the response, or nil if the plane is
// down.
func (p *plane) deliver(m message) *http.Response {
	p.mu.Lock()
	h, down := p.handler, p.down
	if down {
		p.mu.Unlock()
		return nil
	}
	p.under.Add(1)
	p.mu.Unlock()
	defer p.under.Done()

	r, err := http.NewRequestWithContext(context.Background(), m.method, "https://"+cmp.Or(m.host, "plane.example")+m.path, bytes.NewReader(m.body))
	if err != nil {
		panic(err)
	}

	r.Header = m.header.Clone()
	rec := httptest.NewRecorder()
	h.ServeHTTP(rec, r)
	return rec.Result()
}
