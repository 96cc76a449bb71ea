//go:build integration

package model

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/rotation"
)

type actions = map[string]func(*rapid.T)

func (w *world) some(r *rapid.T) *box {
	return w.boxes[rapid.IntRange(0, len(w.boxes)-1).Draw(r, "machine")]
}

// w.faults returns the faults that can happen in every schedule: outages of the plane, crashes,
// power cuts and full disks. A crash happens after a random number of disk operations, from 1 to
// `steps`.
func (w *world) faults(steps int) actions {
	return actions{
		"plane down or up": func(*rapid.T) { w.plane.setDown(!w.plane.setDown(true)) },
		"crash at a step": func(r *rapid.T) {
			if b := w.some(r); len(b.agents) > 0 {
				p := b.agents[0].process
				p.mu.Lock()
				p.crashIn = rapid.IntRange(1, steps).Draw(r, "step")
				p.mu.Unlock()
				time.Sleep(32 * time.Second)
				if b.reap() {
					w.start(b)
				}
			}
		},
		"power cut": func(r *rapid.T) {
			b := w.some(r)
			images := b.disk.images()
			b.killAll()
			b.disk.cut(images[rapid.IntRange(0, len(images)-1).Draw(r, "survives")])
			w.start(b)
		},
		"disk full or not": func(r *rapid.T) { w.harm(w.some(r), func(d *disk) { d.full = !d.full }) },
	}
}

func (w *world) harm(b *box, f func(*disk)) {
	b.disk.mu.Lock()
	defer b.disk.mu.Unlock()
	f(b.disk)
}

func (w *world) spoil(outcomes []outcome) {
	w.net.mu.Lock()
	w.net.outcomes = outcomes
	w.net.mu.Unlock()
}

// heal ends all faults and restarts every machine.
func (w *world) heal() {
	w.plane.setDown(false)
	w.net.mu.Lock()
	w.net.outcomes, w.net.late, w.net.doors = nil, nil, map[string]bool{}
	w.net.mu.Unlock()
	for _, b := range w.boxes {
		w.harm(b, func(d *disk) { d.full, d.unread = false, false })
		b.killAll()
		w.start(b)
	}
}

// rotating is one schedule, in which people rotate one of the plane's materials.
type rotating struct {
	*world
	r    *rapid.T
	kind string
	// refusals are errors that do not fail the test. People get them if their action is not
	// possible at that moment.
	refusals []error
	left     map[string]bool
}

func newRotating(r *rapid.T, w *world, kind string, refusals ...error) *rotating {
	return &rotating{w, r, kind, append(refusals, rotation.ErrNotRunning, rotation.ErrNarrowing), map[string]bool{}}
}

func (g *rotating) must(err error) {
	g.r.Helper()
	if err != nil {
		g.r.Fatal(err)
	}
}

func (g *rotating) state() rotation.State {
	g.r.Helper()
	s, err := g.plane.store.RotationState(context.Background(), g.kind)
	g.must(err)
	return s
}

// steer applies a person's action to the rotation.
func (g *rotating) steer(f func(*rotation.State) ([]audit.Event, error)) {
	g.r.Helper()
	_, err := g.plane.store.UpdateRotation(context.Background(), g.kind, secret.Digest{}, f)
	if !slices.ContainsFunc(g.refusals, func(refused error) bool { return errors.Is(err, refused) }) && !errors.As(err, new(*rotation.VersionError)) {
		g.must(err)
	}
}

// g.pass lets the rotation engine do one pass. If the engine dies, g.pass restarts the plane.
func (g *rotating) pass() {
	g.plane.engine.RunPass(context.Background())
	if g.plane.mortal.is {
		g.must(g.plane.kill())
	}
}

// g.repeat runs random actions: faults, actions that are possible in every rotation, and the
// actions in `own`. It calls before() ahead of each pass of the engine. After each action, it
// calls holds() to check the invariants.
func (g *rotating) repeat(steps int, before, holds func(), own actions) {
	all := g.faults(steps)
	maps.Copy(all, actions{
		"time passes": func(r *rapid.T) {
			time.Sleep(rapid.SampledFrom([]time.Duration{time.Second, 11 * time.Second, 35 * time.Second, 2 * time.Minute}).Draw(r, "for"))
		},
		"the engine goes on": func(r *rapid.T) {
			for range rapid.IntRange(1, 6).Draw(r, "passes") {
				before()
				g.pass()
				time.Sleep(rapid.SampledFrom([]time.Duration{time.Second, 40 * time.Second, 90 * time.Second}).Draw(r, "for"))
			}
		},
		"the engine dies at a step": func(r *rapid.T) {
			g.plane.mortal.in = rapid.IntRange(1, 9).Draw(r, "step")
			g.pass()
			g.plane.mortal.in = 0
		},
		"leave": func(r *rapid.T) {
			b := g.some(r)
			g.left[b.id] = true
			g.steer(func(s *rotation.State) ([]audit.Event, error) {
				return s.Exclude("person:dana", []string{b.id}, time.Now())
			})
		},
		"plane killed": func(*rapid.T) { g.must(g.plane.kill()) },
		"hangup":       func(*rapid.T) { g.must(g.plane.engine.ReloadFromFiles(context.Background())) },
		"bad network": func(r *rapid.T) {
			// The network does not delay messages here, because a delayed check-in from an earlier run of agentd would
			// look as if the machine had been restored from a snapshot.
			bad := []outcome{deliver, dropRequest, dropAnswer, hang}
			g.spoil(rapid.SliceOfN(rapid.SampledFrom(bad), 1, 8).Draw(r, "fates"))
		},
		"asleep": func(r *rapid.T) { g.some(r).killAll() },
		"awake": func(r *rapid.T) {
			if b := g.some(r); len(b.agents) == 0 {
				g.start(b)
			}
		},
		"": func(*rapid.T) {
			synctest.Wait()
			holds()
		},
	})

	maps.Copy(all, own)
	g.r.Repeat(all)
}

// healAndConverge ends all faults and gives the engine time to finish the rotation.
func (g *rotating) healAndConverge(before, holds func()) rotation.State {
	g.heal()
	for range 60 {
		before()
		g.pass()
		time.Sleep(15 * time.Second)
	}

	synctest.Wait()
	holds()
	s := g.state()
	if s.Running() {
		g.r.Fatalf("the rotation does not end: %+v, %s", s.Run, g.plane.engine.LastPassError())
	}

	return s
}
