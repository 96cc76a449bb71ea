package capacity

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func reader(c *wire.Capacity) (r *Monitor, crossed *int) {
	crossed = new(int)
	r = &Monitor{Measure: func() (wire.Capacity, error) { return *c, nil }, OnFloorCrossed: func() { *crossed++ }}
	r.Init()
	r.MeasureNow()
	return r, crossed
}

func TestValuesAtAnEdgeStayTheSame(t *testing.T) {
	above := wire.Capacity{Load: 0.8, MemoryBytes: 4<<30 + 20<<20, DiskBytes: 64<<30 + 1}
	below := wire.Capacity{Load: 0.7, MemoryBytes: 4<<30 - 20<<20, DiskBytes: 64<<30 - 1}
	for _, pair := range [][2]wire.Capacity{{above, below}, {below, above}} {
		c := pair[0]
		r, _ := reader(&c)
		first := *r.LastRounded()
		c = pair[1]
		if r.MeasureNow(); *r.LastRounded() != first {
			t.Errorf("%+v became %+v", first, *r.LastRounded())
		}
	}
}

func TestValuesFollowSlowChange(t *testing.T) {
	c := wire.Capacity{MemoryBytes: 1 << 40, Load: 50}
	for r, _ := reader(&c); c.MemoryBytes > 0; r.MeasureNow() {
		got := r.LastRounded()
		if off := got.MemoryBytes - c.MemoryBytes; max(off, -off) > max(24<<20, c.MemoryBytes/10) || got.Load > c.Load*1.15+0.4 {
			t.Fatalf("reported %+v for %+v", got, c)
		}
		c.MemoryBytes, c.Load = c.MemoryBytes*99/100, c.Load*0.99
	}
}

func TestCrossedLimitIsReportedAtIntervals(t *testing.T) { // R30
	synctest.Test(t, func(t *testing.T) {
		c := wire.Capacity{DiskBytes: 2 << 30}
		r, crossed := reader(&c)
		for i, s := range []struct {
			after time.Duration
			disk  int64
			want  int
		}{{0, 1 << 30, 0}, {0, 100 << 20, 1}, {time.Second, 2 << 30, 1}, {minFloorNotifyInterval, 2 << 30, 2}, {time.Hour, 3 << 30, 2}} {
			time.Sleep(s.after)
			c.DiskBytes = s.disk
			if r.MeasureNow(); *crossed != s.want {
				t.Fatalf("step %d: %d calls", i, *crossed)
			}
		}
	})
}

func TestLastDoesNotWaitForMeasurement(t *testing.T) { // R17
	r, _ := reader(&wire.Capacity{CPUs: 2})
	r.Measure = func() (wire.Capacity, error) { return *r.LastRounded(), nil } // deadlocks if LastRounded waits for the measurement
	if r.MeasureNow(); r.LastRounded().CPUs != 2 {
		t.Fatalf("LastRounded: got %v, want 2 CPUs", r.LastRounded())
	}
}

func TestReaderRestsAfterWorkHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sessions, reads atomic.Int32
		r := &Monitor{Measure: func() (wire.Capacity, error) {
			reads.Add(1)
			return wire.Capacity{Sessions: int(sessions.Load())}, nil
		}}

		r.Init()
		go r.Run(t.Context())
		synctest.Wait()
		sessions.Store(1)
		r.WorkStarted()
		if time.Sleep(busyInterval + 1); r.LastRounded().Sessions != 1 {
			t.Fatalf("LastRounded: got %v, want 1 session", r.LastRounded())
		}

		sessions.Store(0)
		if time.Sleep(time.Hour); r.LastRounded().Sessions != 0 || reads.Load() != 3 {
			t.Fatalf("LastRounded after the work ended: got %v, %v; want no sessions and 3 reads", r.LastRounded(), reads.Load())
		}
	})
}

// BenchmarkRead measures the work that an idle agent does for its capacity every 30 seconds.
func BenchmarkRead(b *testing.B) {
	dir := b.TempDir()
	r := &Monitor{Measure: func() (wire.Capacity, error) { return MeasureSystem(dir) }, OnFloorCrossed: func() {}}
	for b.Loop() {
		r.MeasureNow()
	}
	if r.LastRounded() == nil {
		b.Fatal("no measurement succeeded")
	}
}
