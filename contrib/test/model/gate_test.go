//go:build integration

package model

import (
	"context"
	"errors"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"pgregory.net/rapid"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/api"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/gatetoken"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rotation"
)

// mortal simulates a crash of the rotation engine at a given step.
type mortal struct {
	mu sync.Mutex
	in int  // number of steps until the engine dies; 0 means never
	is bool // whether the engine has died
}

func (m *mortal) dies() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.in > 0 {
		if m.in--; m.in == 0 {
			m.is = true
		}
	}
	return m.is
}

// dyingStore is a store that can simulate a crash of the engine before and after each commit.
type dyingStore struct {
	rotation.Store
	m *mortal
}

func (s dyingStore) UpdateRotation(ctx context.Context, kind string, session secret.Digest, f func(*rotation.State) ([]audit.Event, error)) (rotation.State, error) {
	if s.m.dies() {
		return rotation.State{}, errDead
	}
	st, err := s.Store.UpdateRotation(ctx, kind, session, f)
	if s.m.dies() {
		return rotation.State{}, errDead
	}
	return st, err
}

// dyingGate is a gate that can simulate a crash of the engine before and after each step. In
// Erase, the crash can also happen between the changes to the two files.
type dyingGate struct {
	gatetoken.SharedSetting
	m    *mortal
	file string
}

func (g dyingGate) PrepareVersion(version int64) (rotation.VersionDigest, error) {
	if g.m.dies() {
		return rotation.VersionDigest{}, errDead
	}
	h, err := g.SharedSetting.PrepareVersion(version)
	if g.m.dies() {
		return rotation.VersionDigest{}, errDead
	}
	return h, err
}

func (g dyingGate) VerifyRefused(ctx context.Context, retired int64) error {
	err := g.SharedSetting.VerifyRefused(ctx, retired)
	if g.m.dies() {
		return errDead
	}
	return err
}

func (g dyingGate) EraseAllExcept(keep int64) error {
	if g.m.dies() {
		return errDead
	}

	if g.m.dies() { // simulate a crash between the changes to the two files
		if b, err := os.ReadFile(g.file + ".secondary"); err == nil && strings.HasPrefix(string(b), strconv.FormatInt(keep, 10)+" ") {
			return errors.Join(errDead, os.WriteFile(g.file, b, 0o600))
		}
		return errDead
	}

	err := g.SharedSetting.EraseAllExcept(keep)
	if g.m.dies() {
		return errDead
	}

	return err
}

var gatePolicy = machine.Policy{ConfiguredInterval: 30 * time.Second}

// openGate opens the gate and its rotation engine, as planed does when it starts.
func (p *plane) openGate() error {
	p.mortal = mortal{}
	p.gate = gatetoken.New(p.gateFile, "")
	p.engine = &rotation.Engine{SettingKind: wire.MaterialGate, Store: dyingStore{p.store, &p.mortal}, ReplicaID: "plane", QuietPeriod: gatePolicy.RotationQuietPeriod,
		Log: hclog.NewNullLogger(), Now: time.Now,
		Material: dyingGate{gatetoken.SharedSetting{
			Gate:      p.gate,
			Store:     p.store,
			TokenPool: gatetoken.FilePool(p.gateFile + ".pool"),
			Log:       hclog.NewNullLogger(),
			TestTokenRefused: func(ctx context.Context, v string) (bool, error) {
				p.mu.Lock()
				h := p.handler
				p.mu.Unlock()
				return api.SelfTestGate(ctx, h, v, "")
			},
		}, &p.mortal, p.gateFile}}

	p.engine.Init()
	return p.engine.ReloadFromFiles(context.Background())
}

// countRefused counts a check that was refused because of the gate token, if the machine
// has no accepted token on its disk.
func (n *network) countRefused(m message, status int) {
	if m.path != wire.PathCheckIn || status != http.StatusUnauthorized {
		return
	}
	if _, ok := n.plane.gate.Verify(m.header.Get(wire.HeaderGate)); ok {
		return
	}

	id, _, _ := strings.Cut(strings.TrimPrefix(m.header.Get("Authorization"), "Bearer "), ".")
	n.mu.Lock()
	defer n.mu.Unlock()

	// Do not count a machine whose disk contains an accepted token. It can still present a refused
	// one, if agentd died after it received the new token and before it recorded the result.
	if !n.plane.admits(n.disks[id]) {
		n.refused[id]++
	}
}

// p.admits reports whether the disk contains a gate token that the plane accepts.
func (p *plane) admits(d *disk) bool {
	if d == nil {
		return false
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	for _, name := range []string{credential.GateFile, credential.GateFile + ".next"} {
		if f := d.now[name]; f != nil {
			if v, err := wire.ParseGateFile(f.data); err == nil {
				if _, ok := p.gate.Verify(v.Value); ok {
					return true
				}
			}
		}
	}

	return false
}

func newGatedWorld(dir string, boxes int) (*world, error) {
	p, err := newGatedPlane(dir)
	if err != nil {
		return nil, err
	}
	return worldOf(p, boxes), nil
}

// TestGateRotationKeepsEveryMachine checks the rotation of the gate token with random
// faults. No machine is ever left without an accepted token, except those that were
// excluded with --leave. In the end, all machines have the same token, and all other
// tokens are refused.
func TestGateRotationKeepsEveryMachine(t *testing.T) { // R26
	base := memory(t)
	runFewer(t)
	for i := range parts {
		t.Run(strconv.Itoa(i+1), func(t *testing.T) {
			t.Parallel()
			rapid.Check(t, func(r *rapid.T) { schedule(t, r, base, newGatedWorld, runGate) })
		})
	}
}

// gateRun is one schedule with rotations of the gate token.
type gateRun struct {
	*rotating
	// values contains every gate token that ever existed, by version.
	values map[int64]string
}

// g.see copies the tokens from the plane's files to g.values.
func (g *gateRun) see() {
	for _, path := range []string{g.plane.gateFile, g.plane.gateFile + ".secondary"} {
		b, err := os.ReadFile(path)
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		g.must(err)
		v, err := wire.ParseGateFile(string(b))
		g.must(err)
		if was, ok := g.values[v.Version]; ok && was != v.Value {
			g.r.Fatalf("two gate tokens have version %d", v.Version)
		}
		g.values[v.Version] = v.Value
	}
}

func (g *gateRun) holds() {
	g.see()
	g.net.mu.Lock()
	defer g.net.mu.Unlock()
	for id, n := range g.net.refused {
		if !g.left[id] {
			g.r.Fatalf("%s was refused %d times and was not excluded", id, n)
		}
	}
}

func runGate(r *rapid.T, w *world) {
	g := &gateRun{newRotating(r, w, wire.MaterialGate, rotation.ErrDrillRunning, rotation.ErrRunning), map[int64]string{}}
	for _, b := range w.boxes {
		g.must(w.install(b, 0))
		w.net.disks[b.id] = b.disk
		w.start(b)
	}

	start := func(by string, drill bool) {
		g.steer(func(s *rotation.State) ([]audit.Event, error) {
			return s.Start(rotation.StartRequest{By: by, Drill: drill, DrillDuration: 5 * time.Minute}, time.Now())
		})
	}

	g.repeat(16, func() {}, g.holds, actions{
		"rotate":     func(*rapid.T) { start("person:dana", false) },
		"two rotate": func(*rapid.T) { start("person:dana", false); start("person:mo", false) },
		"drill":      func(*rapid.T) { start("token:cron", true) },
		"abort": func(*rapid.T) {
			g.steer(func(s *rotation.State) ([]audit.Event, error) { return s.Abort("person:dana", nil, time.Now()) })
		},
	})

	g.healAndConverge()
}

// healAndConverge ends all faults. Then the rotation must end. Every machine, including the excluded ones,
// must have the plane's current gate token, and the plane must refuse all other tokens.
func (g *gateRun) healAndConverge() {
	w := g.world
	s := g.rotating.healAndConverge(func() {}, g.holds)
	for _, b := range w.boxes {
		st := b.agents[0].store.Status()
		row := w.row(b.id)
		if st.GateVersion != s.CurrentVersion || st.WriteProblem != "" || row.GateTokenVersion != s.CurrentVersion || time.Since(row.LastCheckIn) > time.Minute {
			g.r.Fatalf("%s holds version %d and presented %d, the plane has %d: %+v", b.id, st.GateVersion, row.GateTokenVersion, s.CurrentVersion, st)
		}
		if left := files(b.disk); slices.Contains(left, "gate.next") {
			g.r.Fatalf("%s still has the files of two gate tokens: %v", b.id, left)
		}
	}

	for v, value := range g.values {
		if _, ok := w.plane.gate.Verify(value); ok != (v == s.CurrentVersion) {
			g.r.Fatalf("gate token version %d: accepted is %v, and the plane's version is %d", v, ok, s.CurrentVersion)
		}
	}

	if _, err := os.Stat(w.plane.gateFile + ".secondary"); !os.IsNotExist(err) {
		g.r.Fatalf("the secondary file still exists: %v", err)
	}
}

func files(d *disk) (names []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for name, f := range d.now {
		if f != nil {
			names = append(names, name)
		}
	}
	return names
}
