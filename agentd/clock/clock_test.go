package clock

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// hands simulates a machine's clocks.
type hands struct {
	r      Reading
	synced bool
}

func (h *hands) source() Source {
	return Source{Read: func() Reading { return h.r }, Synced: func() bool { return h.synced }}
}

// run lets time pass while the machine is awake.
func (h *hands) run(d time.Duration) {
	h.r.Wall, h.r.Mono, h.r.SinceBoot = h.r.Wall.Add(d), h.r.Mono+d, h.r.SinceBoot+d
}

// sleep suspends the machine for d. The kernel then no longer reports a
// synchronized clock.
func (h *hands) sleep(d time.Duration) {
	h.r.Wall, h.r.SinceBoot, h.synced = h.r.Wall.Add(d), h.r.SinceBoot+d, false
}

// set changes the wall clock by the given time.
func (h *hands) set(by time.Duration) { h.r.Wall, h.synced = h.r.Wall.Add(by), false }

func syncedClocks() *hands {
	return &hands{r: Reading{Wall: time.Unix(1e9, 0), Mono: time.Hour, SinceBoot: 2 * time.Hour}, synced: true}
}

func TestSleepAndClockStepAreDistinguished(t *testing.T) { // R27
	h := syncedClocks()
	w := New(h.source())
	for _, v := range []struct {
		name string
		move func()
		want Change
	}{
		{"an hour awake", func() { h.run(time.Hour) }, Change{}},
		{"a night asleep", func() { h.sleep(8 * time.Hour); h.run(time.Second) }, Change{Slept: 8 * time.Hour}},
		{"set a day ahead", func() { h.set(24 * time.Hour) }, Change{Stepped: 24 * time.Hour}},
		{"set ten years back", func() { h.set(-87600 * time.Hour) }, Change{Stepped: -87600 * time.Hour}},
		{"asleep, with a clock that stood still", func() { h.sleep(time.Hour); h.r.Wall = h.r.Wall.Add(-time.Hour) },
			Change{Slept: time.Hour, Stepped: -time.Hour}},
	} {
		v.move()
		if got := w.Poll(); got != v.want {
			t.Errorf("%s: Poll: got %+v, want %+v", v.name, got, v.want)
		} else if got.IsSignificant() != (v.want != Change{}) {
			t.Errorf("%s matters: %t", v.name, got.IsSignificant())
		}
	}
}

func TestSmallClockStepDelaysNothing(t *testing.T) {
	h := syncedClocks()
	w := New(h.source())
	h.set(9 * time.Second)
	if c := w.Poll(); c.IsSignificant() || w.NextSyncWait(MaxSyncWait) != 0 {
		t.Errorf("small clock step: got %+v, want it to be ignored", c)
	}
}

func TestBootWaitsForClockAndRestartDoesNot(t *testing.T) { // R27
	h := syncedClocks()
	h.synced = false
	if d := New(h.source()).NextSyncWait(MaxSyncWait); d != 0 {
		t.Errorf("a restart waits %v", d)
	}

	h.r.SinceBoot = 15 * time.Second
	w := New(h.source())
	if d := w.NextSyncWait(MaxSyncWait); d <= 0 || d > syncPollInterval {
		t.Errorf("a boot waits %v", d)
	}

	h.synced = true
	if d := w.NextSyncWait(MaxSyncWait); d != 0 {
		t.Errorf("a clock that is right is waited for, %v", d)
	}
}

// TestWaitNeverExceedsMaxSyncWait simulates random clock steps and sleeps.
func TestWaitNeverExceedsMaxSyncWait(t *testing.T) { // R27
	rapid.Check(t, func(t *rapid.T) {
		h := syncedClocks()
		h.synced = false
		if rapid.Bool().Draw(t, "boot") {
			h.r.SinceBoot = time.Second
		}

		w := New(h.source())
		var blockedFor time.Duration // how long the caller has waited without interruption, not counting sleep
		for range rapid.IntRange(1, 200).Draw(t, "looks") {
			switch rapid.IntRange(0, 4).Draw(t, "what") {
			case 0:
				h.set(time.Duration(rapid.Int64Range(-1e18, 1e18).Draw(t, "step")))
			case 1:
				h.sleep(time.Duration(rapid.Int64Range(0, 1e15).Draw(t, "sleep")))
			}

			c := w.Poll()
			d := w.NextSyncWait(MaxSyncWait)
			if d < 0 || d > syncPollInterval {
				t.Fatalf("asked to wait %v", d)
			}
			if c.IsSignificant() && d == 0 && blockedFor == 0 {
				t.Fatal("a clock that was set is believed at once")
			}

			if d == 0 {
				blockedFor = 0
				h.run(time.Second)
				continue
			}

			h.run(d)
			if blockedFor += d; blockedFor > MaxSyncWait {
				t.Fatalf("held back for %v", blockedFor)
			}
		}
	})
}

func TestClockStepDoesNotChangeElapsed(t *testing.T) {
	h := syncedClocks()
	w := New(h.source())
	before := w.Elapsed()
	h.set(-87600 * time.Hour)
	h.run(time.Minute)
	h.sleep(time.Hour)
	if d := w.Elapsed() - before; d != time.Hour+time.Minute {
		t.Errorf("elapsed time: got %v, want 1h1m", d)
	}
}

func TestMachineClocksAdvance(t *testing.T) {
	src := SystemSource()
	a := src.Read()
	b := src.Read()
	if b.Mono < a.Mono || b.SinceBoot < a.SinceBoot || b.Wall.Before(a.Wall.Add(-time.Hour)) {
		t.Errorf("%+v then %+v", a, b)
	}
	src.Synced() // the result depends on the host, but the call must work without privileges
}
