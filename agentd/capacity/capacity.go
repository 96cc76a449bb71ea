// Package capacity measures the machine's resources: processors, load, free memory, free disk space and running
// work. It must not depend on the plane or the probes.
//
// Check-ins use cached values, so a hung disk delays the next measurement but never a check-in (R17).
//
// The plane skips its database write when a check-in's body is unchanged, so an idle machine should keep reporting
// the same values. Rounding alone is not enough, because a value near a rounding boundary would flip back and
// forth. A reported value therefore changes only when the measurement is well past the boundary.
//
// # Values
//
// The values describe the whole host, ignoring container limits. Sizes change in steps of 3 to 6 percent, or at least
// 16 MiB.
//
//   - load is the load average over five minutes, in steps of 0.5. fleet ls --sort load divides it by the number of
//     processors.
//   - memory_free_bytes is the memory that new processes can use.
//   - disk_free_bytes is the free space for the agent's directory.
//   - sessions and orders count running work.
package capacity

import (
	"context"
	"math"
	"math/bits"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/diskspace"
	"fleet.example/fleet/plugins/sdk/floor"
)

const (
	busyInterval           = 2 * time.Second  // the time between two measurements while sessions or orders run
	minFloorNotifyInterval = 15 * time.Second // the shortest time between two calls of Monitor.OnFloorCrossed
)

// Monitor keeps the capacity of the machine up to date. It is safe for concurrent use.
type Monitor struct {
	// Measure returns the exact values and may use the disk. If it fails, the Monitor keeps the previous values.
	Measure func() (wire.Capacity, error)
	// OnFloorCrossed is called when free memory or disk space crosses a blocker's threshold in either direction. It
	// must not block.
	OnFloorCrossed func()

	measureRequested, workStarted chan struct{}
	last                          atomic.Pointer[wire.Capacity]

	mu                 sync.Mutex // held during a measurement, so that an older result never replaces a newer one
	lastNotifiedFloors belowFloors
	floorNotifiedAt    time.Time
}

// Init must be called before any other method.
func (m *Monitor) Init() {
	m.measureRequested, m.workStarted = make(chan struct{}, 1), make(chan struct{}, 1)
}

// LastRounded returns the rounded values, or nil before the first measurement. It never waits.
func (m *Monitor) LastRounded() *wire.Capacity { return m.last.Load() }

// MeasureSoon asks for a measurement. It does not wait.
func (m *Monitor) MeasureSoon() { trySignal(m.measureRequested) }

// WorkStarted makes the Monitor measure frequently until all sessions and orders have ended. It does not wait.
func (m *Monitor) WorkStarted() { trySignal(m.workStarted) }

func trySignal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// Run takes a first measurement and then measures on request, until the context ends. It does not poll while
// the machine is idle, to avoid waking the process.
func (m *Monitor) Run(ctx context.Context) {
	var busy <-chan time.Time
	m.MeasureSoon()
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.workStarted:
			if busy == nil {
				busy = time.After(busyInterval)
			}
			continue
		case <-busy:
		case <-m.measureRequested:
		}

		m.MeasureNow()
		busy = nil
		if c := m.LastRounded(); c != nil && c.Sessions+c.Orders > 0 {
			busy = time.After(busyInterval)
		}
	}
}

// MeasureNow takes a measurement synchronously and stores the result.
func (m *Monitor) MeasureNow() {
	m.mu.Lock()
	defer m.mu.Unlock()

	c, err := m.Measure()
	if err != nil {
		return // no need to log: the probes hit the same error and log it
	}

	before, below := m.LastRounded(), floorsBelow(c)
	if before == nil {
		before, m.lastNotifiedFloors = &wire.Capacity{}, below
	}

	c.Load = roundLoadSticky(before.Load, c.Load)
	c.MemoryBytes = roundBytesSticky(before.MemoryBytes, c.MemoryBytes)
	c.DiskBytes = roundBytesSticky(before.DiskBytes, c.DiskBytes)
	m.last.Store(&c)
	if below != m.lastNotifiedFloors && time.Since(m.floorNotifiedAt) >= minFloorNotifyInterval {
		m.lastNotifiedFloors, m.floorNotifiedAt = below, time.Now()
		m.OnFloorCrossed()
	}
}

// belowFloors records which disk and memory thresholds the machine has fallen below. The thresholds are those of the
// disk_floor and memory_floor blockers (R30).
type belowFloors struct{ diskBlock, diskWarn, memoryBlock, memoryWarn bool }

func floorsBelow(c wire.Capacity) belowFloors {
	return belowFloors{
		diskBlock:   c.DiskBytes < floor.DiskBlock,
		diskWarn:    c.DiskBytes < floor.DiskWarn,
		memoryBlock: c.MemoryBytes < floor.MemoryBlock,
		memoryWarn:  c.MemoryBytes < floor.MemoryWarn,
	}
}

// roundingUnit returns the rounding unit for a size: 3 to 6 percent of the size, but at least 16 MiB.
func roundingUnit(size int64) int64 { return 1 << max(24, bits.Len64(uint64(size))-5) }

// roundBytesSticky rounds the measured size down. It keeps the previously reported size until the measurement is
// half a step past a rounding boundary.
func roundBytesSticky(reported, measured int64) int64 {
	if s, off := roundingUnit(reported), measured-reported; off >= -s/2 && off < s+s/2 {
		return reported
	}
	return measured - measured%roundingUnit(measured)
}

// roundLoadSticky rounds the measured load to a multiple of 0.5. It keeps the previously reported load until the
// measurement differs from it by at least 0.4 or one eighth, whichever is larger.
func roundLoadSticky(reported, measured float64) float64 {
	if math.Abs(measured-reported) < max(0.4, reported/8) {
		return reported
	}
	return math.Round(2*measured) / 2
}

// MeasureSystem measures the processor count, the load, the free memory, and the free space on dir's file system.
func MeasureSystem(dir string) (c wire.Capacity, err error) {
	c.CPUs = runtime.NumCPU()
	if c.Load, err = loadAverage(); err != nil {
		return c, err
	}
	if c.MemoryBytes, err = freeMemory(); err != nil {
		return c, err
	}
	disk, err := diskspace.Of(dir)
	c.DiskBytes = disk.FreeBytes
	return c, err
}
