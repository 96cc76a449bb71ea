//go:build integration

package model

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

// These are the longest outages of a machine that had switched to a URL unnoticed when the move was aborted. They count
// from the end of all other faults. docs/reference/credentials.md states them.
var (
	outageIfURLAnswers = 2*gatePolicy.ConfiguredInterval + time.Minute
	outageIfURLIsGone  = 13*gatePolicy.ConfiguredInterval + time.Minute
)

// switchedUnnoticed reports whether p is from an aborted move, and the plane has not heard that the machine has it. An abort
// does not wait for such a machine.
func (g *moveRun) switchedUnnoticed(b *box, p wire.PlaneEndpoint) bool {
	return g.aborted[p.URLVersion] && g.row(b.id).MaterialVersions.URL < p.URLVersion
}

// returnsInTime ends the faults of a machine that an abort has cut off, and measures its outage. Unlike healAndConverge, it
// does not restart an agent that runs, because a restart would end its backoff. It reports whether the machine was cut off.
func (g *moveRun) returnsInTime(b *box) bool {
	synctest.Wait()
	p := g.planeOf(b.disk.images()[0])
	if !g.refuses(p) || !g.switchedUnnoticed(b, p) {
		return false
	}
	limit, gone := outageIfURLAnswers, rapid.Bool().Draw(g.r, "the aborted URL is gone")
	if gone {
		limit = outageIfURLIsGone
	}
	g.plane.setDown(false)
	g.net.mu.Lock()
	g.net.outcomes, g.net.doors = nil, map[string]bool{hostOf(p.URL): gone}
	g.net.mu.Unlock()
	g.harm(b, func(d *disk) { d.full = false })
	if b.reap(); len(b.agents) == 0 {
		g.start(b)
	}
	process := b.agents[0].process
	process.mu.Lock()
	process.crashIn = 0
	process.mu.Unlock()

	began := time.Now()
	synctest.Sleep(limit)
	if g.row(b.id).LastCheckIn.Before(began) || g.refuses(g.planeOf(b.disk.images()[0])) {
		g.r.Fatalf("%s is still cut off after %s; the URL %s is gone: %t", b.id, limit, p.URL, gone)
	}
	return true
}

// TestAbortCutsMachineOffOnlyBriefly aborts each move between a machine's switch and its next check-in, which random schedules
// seldom do. One of the URLs, or both, then fail for a while, so that the machine backs off.
func TestAbortCutsMachineOffOnlyBriefly(t *testing.T) { // R26
	tier.BeforeRelease(t)
	base := memory(t)
	runFewer(t)
	rapid.Check(t, func(r *rapid.T) { schedule(t, r, base, newMovingWorld, runAbort) })
}

func runAbort(r *rapid.T, w *world) {
	g, b := newMoveRun(r, w), w.boxes[0]
	old, aborted := planeURLs[0], planeURLs[1]
	shut := func(doors map[string]bool) {
		w.net.mu.Lock()
		defer w.net.mu.Unlock()
		w.net.doors = doors
	}

	runUntil := func(what string, done func() bool) {
		for end := time.Now().Add(time.Hour); !done(); synctest.Wait() {
			if time.Now().After(end) {
				r.Fatalf("%s does not happen: %+v, %s", what, g.state().Run, g.plane.engine.LastPassError())
			}
			g.owners()
			g.pass()
			time.Sleep(5 * time.Second) // less than the time between two check-ins
		}
	}

	runUntil("the first check", func() bool { return !g.row(b.id).LastCheckIn.IsZero() })
	g.move(aborted)
	runUntil("the switch", func() bool { return b.agents[0].store.Status().PlaneURL == aborted })
	b.killAll()
	g.abort()
	runUntil("the end of the abort", func() bool { return g.refuses(wire.PlaneEndpoint{URL: aborted}) })

	down := rapid.SampledFrom([]map[string]bool{
		{hostOf(old): true},
		{hostOf(old): true, hostOf(aborted): true},
	}).Draw(r, "unreachable")
	shut(down)
	if rapid.Bool().Draw(r, "only one request arrives") { // after that refusal, the machine presents its previous credential
		w.spoil(append([]outcome{deliver}, slices.Repeat([]outcome{dropRequest}, 5000)...))
	}
	w.start(b)
	time.Sleep(time.Duration(rapid.IntRange(0, 120).Draw(r, "minutes")) * time.Minute)
	if !g.returnsInTime(b) {
		r.Fatal("the abort has not cut the machine off")
	}
}
