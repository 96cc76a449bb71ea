package checkinterval

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// world is a store, a clock and the planes that use them.
type world struct {
	*testing.T
	now      time.Time
	epoch    machine.Epoch
	machines int
	stored   []byte
	writes   int
	full     bool
	planes   []*Pacer
}

func (w *world) CountMachines() int   { return w.machines }
func (w *world) Epoch() machine.Epoch { return w.epoch }

func (w *world) update(_ context.Context, change func([]byte) ([]byte, error)) error {
	next, err := change(w.stored)
	if err != nil || bytes.Equal(next, w.stored) {
		return err
	}
	if w.full {
		return errors.New("no space left")
	}
	w.stored = next
	w.writes++
	return nil
}

// newWorld returns a world whose planes, one for each rate, have run for three hours.
func newWorld(t *testing.T, machines int, rates ...int) *world {
	w := &world{T: t, now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), machines: machines}
	w.restart(0, rates...)
	for range 3 {
		w.now = w.now.Add(time.Hour)
		w.pass(time.Second)
	}
	return w
}

func (w *world) restart(down time.Duration, rates ...int) {
	w.epoch = machine.Epoch{DowntimeStartedAt: w.now, StoreOpenedAt: w.now.Add(down)}
	w.now, w.planes = w.epoch.StoreOpenedAt, nil
	for _, rate := range rates {
		p := &Pacer{Policy: machine.Policy{ConfiguredInterval: 30 * time.Second, LivePace: new(atomic.Pointer[machine.Pace])}, TargetCheckInsPerSec: rate, MaxInterval: wire.MaxCheckInInterval,
			Fleet: w, UpdateStoredState: w.update, Now: func() time.Time { return w.now }, Log: hclog.NewNullLogger()}
		p.RecomputeInterval(w.Context())
		w.planes = append(w.planes, p)
	}
}

func (w *world) pass(d time.Duration) {
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(5 * time.Second) {
		for _, p := range w.planes {
			p.RecomputeInterval(w.Context())
		}
	}
}

// want checks on each plane the presence of a machine whose last check-in was at the given time. It checks both
// computations: the one for a single machine and the one for lists.
func (w *world) want(last time.Time, want string) {
	w.Helper()
	for i, p := range w.planes {
		got, _ := p.Policy.Presence(last, w.now, w.epoch)
		listed := !last.Before(p.Policy.PresenceCutoff(w.now, w.epoch))
		if got != want || listed != (want == wire.Present) {
			w.Fatalf("plane %d: after %s the machine is %s (listed as present: %v), want %s; %s", i, w.now.Sub(last), got, listed, want, w.stored)
		}
	}
}

func TestIntervalGrowsWithTheFleet(t *testing.T) { // R9
	for _, c := range []struct{ machines, rate, seconds int }{
		{0, 1000, 30}, {30_000, 1000, 30}, {30_001, 1000, 40}, {1_000_000, 1000, 1000}, {10_000_000, 1000, 3600}, {1_000_000, 0, 30},
	} {
		w := newWorld(t, c.machines, c.rate)
		p, want := w.planes[0].Policy, time.Duration(c.seconds)*time.Second
		if p.CurrentInterval() != want || p.AbsenceTimeout() != max(2*time.Minute, 2*want+20*time.Second) || p.RotationQuietPeriod() != 2*want+10*time.Second {
			t.Errorf("%+v: interval %s, limit %s, flat %s", c, p.CurrentInterval(), p.AbsenceTimeout(), p.RotationQuietPeriod())
		}
		w.writes = 0
		if w.pass(5 * time.Minute); w.writes > 0 {
			t.Errorf("%+v: a steady plane wrote %d times", c, w.writes)
		}
	}
}

func TestSleepingMachinesStayPresentWhenTheIntervalShrinks(t *testing.T) { // R9
	for name, shrink := range map[string]func(*world){
		"fewer machines": func(w *world) { w.machines = 10 },
		"new setting":    func(w *world) { w.restart(time.Second, 0) },
		"full disk":      func(w *world) { w.full = true; w.restart(time.Second, 0) },
		"long outage":    func(w *world) { w.machines = 10; w.pass(5 * time.Minute); w.restart(24*time.Hour, 1000) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 600_000, 1000)
			last := w.now
			shrink(w)
			w.pass(20 * time.Minute)
			w.want(last, wire.Present)
			if p := w.planes[0].Policy; p.CurrentInterval() != 30*time.Second || p.RotationQuietPeriod() < 20*time.Minute {
				t.Fatalf("intervals: got %v, %v; want 30s now and an allowance of at least 20m", p.CurrentInterval(), p.RotationQuietPeriod())
			}
			w.pass(time.Minute)
			w.want(last, wire.Absent)
			w.want(w.now.Add(-121*time.Second), wire.Absent)
		})
	}
}

func TestReplicasFollowTheLongestInterval(t *testing.T) {
	w := newWorld(t, 600_000, 0, 2000, 1000)
	w.want(w.now.Add(-20*time.Minute), wire.Present)
	w.planes = w.planes[:2]
	w.pass(21 * time.Minute)
	w.want(w.now.Add(-11*time.Minute), wire.Absent)
	w.want(w.now.Add(-10*time.Minute), wire.Present)
}

func TestLongerLimitRevivesNoMachine(t *testing.T) {
	w := newWorld(t, 10, 1000)
	dead, live := w.now.Add(-3*time.Minute), w.now
	w.machines = 600_000

	for range 2 {
		w.pass(5 * time.Minute)
		w.want(dead, wire.Absent)
		w.want(live, wire.Present)
		w.restart(time.Second, 1000)
	}

	w.restart(-time.Hour, 1000) // the clock is set back
	w.pass(55 * time.Minute)
	w.want(w.now.Add(-10*time.Minute), wire.Present)
}

func TestRefusedMachinesStayPresent(t *testing.T) { // R19
	w := newWorld(t, 10, 1000, 1000)
	overload := func(minutes int) {
		for range minutes {
			w.planes[0].RecordOverload()
			w.pass(time.Minute)
		}
	}
	dead, live := w.now.Add(-3*time.Minute), w.now
	overload(15)
	w.want(dead, wire.Absent)
	w.want(live, wire.Present)
	w.pass(65 * time.Second)
	w.want(live, wire.Absent)

	last := w.now
	overload(2*maxGraceFactor + 2)
	w.want(last, wire.Absent)
}

func TestSecondRestartMakesNoMachineAbsent(t *testing.T) { // R19
	w := newWorld(t, 10, 1000)
	dead, live := w.now.Add(-3*time.Minute), w.now
	for range 2 {
		w.restart(time.Hour, 1000)
		w.pass(10 * time.Second)
		w.want(dead, wire.Absent)
		w.want(live, wire.Present)
	}
}

func TestIntervalGrowsOnlyAfterItIsRecorded(t *testing.T) {
	w := newWorld(t, 10, 1000)
	w.machines, w.full = 600_000, true
	for _, want := range []time.Duration{30 * time.Second, 10 * time.Minute} {
		if w.pass(time.Minute); w.planes[0].Policy.CurrentInterval() != want {
			t.Fatalf("full: %v, interval %s", w.full, w.planes[0].Policy.CurrentInterval())
		}
		w.full = false
	}
}

func TestCutOffReplicaRevivesNoMachine(t *testing.T) {
	w := newWorld(t, 10, 1000, 1000)
	last, cut := w.now, w.planes[1]
	cut.Fleet = cutOff{w, w.now}
	cut.RecordOverload()
	w.pass(10 * time.Minute)
	cut.Fleet = w
	w.pass(10 * time.Second)
	w.want(last, wire.Absent)
}

// cutOff is a store that reports an outage from the time "since" until now.
type cutOff struct {
	*world
	since time.Time
}

func (c cutOff) Epoch() machine.Epoch {
	return machine.Epoch{StoreOpenedAt: c.now, DowntimeStartedAt: c.since}
}

func TestPersistentProblemHidesNoDeadMachine(t *testing.T) { // R19
	w := newWorld(t, 60_000, 1000)
	last := w.now
	w.machines = 10
	for range 30 {
		w.planes[0].RecordOverload()
		w.pass(time.Minute)
		w.restart(3*time.Second, 1000)
	}
	if w.want(last, wire.Absent); w.planes[0].Policy.LongestInterval() != 30*time.Second {
		t.Fatalf("the old interval is still recorded: %s", w.stored)
	}
}

func FuzzRecord(f *testing.F) {
	for _, seed := range []string{"", "{", `{"sent":[{"interval_ns":-1}]}`, `{"sent":[{"interval_ns":60000000000,"ended":"2040-01-01T00:00:00Z"}],"new":1}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, stored []byte) {
		w := &world{T: t, now: time.Unix(2e9, 0), machines: 1, stored: stored}
		w.restart(0, 1000)
		w.want(w.now, wire.Present)
	})
}
