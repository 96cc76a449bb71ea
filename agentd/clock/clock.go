// Package clock tells whether the machine's wall clock can be trusted. With a wrong clock, TLS fails even
// though the certificates are valid (R27).
//
// # Detecting sleep and clock steps
//
// The package reads three clocks and compares them with their last values: the wall clock, the
// monotonic clock, which stops while the machine sleeps, and the clock since boot, which does not
// stop. Between two readings:
//
//	slept   = boot − monotonic   the machine was suspended and woke up
//	stepped = wall − boot        someone set the wall clock
//
// A virtual machine restored from a memory snapshot resumes with its old clocks and boot ID, so the restore
// itself is invisible. It shows only when the plane's certificate appears not yet valid (see package planecert), or
// as a step when the clock is corrected. A recent boot is detected from the short uptime. The wall clock may
// then be wrong by years, because some machines have no clock battery.
//
// # Waiting for a correct clock
//
// Invariant: after a boot, a wake-up or a clock step, no connection is opened before the kernel
// reports a synchronized clock or MaxSyncWait has passed. It follows that:
//
//   - No check-in waits longer than MaxSyncWait, however often the clock is set: a step during the wait
//     does not prolong it. On a machine whose clock is never synchronized, each wait ends after
//     MaxSyncWait.
//   - While its clock is being corrected, a machine opens no connection. It therefore neither presents a
//     certificate nor verifies the plane's certificate while the clock is wrong.
//   - Without such an event, no connection waits.
//
// The wait only delays connections. It changes no credential and refuses nothing, and it does not apply to the
// final check-in before a stop. The kernel clears its synchronized status whenever the wall clock is set or the
// machine wakes up (ntp_clear in the kernel's timekeeping code), so the status is never stale. Systems without
// this status, such as darwin, never wait.
//
// Elapsed time is measured on the boot clock, where available, and so is unaffected by clock steps.
//
// The package knows nothing about the plane or the connections that are delayed.
package clock

import (
	"sync"
	"time"
)

const (
	// MaxSyncWait is the longest wait for a synchronized clock. Time daemons set the
	// clock within seconds after a wake-up.
	MaxSyncWait = 20 * time.Second
	// syncPollInterval is how often the kernel's synchronization status is polled during a wait.
	syncPollInterval = time.Second
	// minDivergence is the smallest divergence between clocks that is treated as sleep or a clock step. It is large
	// enough that the delay between reading two clocks cannot cause a false alarm.
	minDivergence = 10 * time.Second
	// If agentd starts less than recentBootWindow after boot, the clock may still be wrong, so agentd waits for it to be
	// synchronized.
	recentBootWindow = 2 * time.Minute
)

// Reading holds the times of all clocks at one moment.
type Reading struct {
	Wall      time.Time     // the wall clock, without the monotonic part of a time.Time
	Mono      time.Duration // the time since an arbitrary point; stops during sleep
	SinceBoot time.Duration // the time since boot, including sleep; 0 if there is no such clock
}

// Source reads a machine's clocks.
type Source struct {
	Read func() Reading
	// Synced reports whether the wall clock is synchronized, according to the kernel. It always returns true if
	// the kernel does not provide this status.
	Synced func() bool
}

// WallOnlySource returns a source that has only a wall clock and reports it as synchronized. It is for tests
// and for simulated machines.
func WallOnlySource(now func() time.Time) Source {
	began := time.Now()
	return Source{
		Read:   func() Reading { return Reading{Wall: now().Round(0), Mono: time.Since(began)} },
		Synced: func() bool { return true },
	}
}

// Watcher compares successive readings of the clocks. It is safe for concurrent use.
type Watcher struct {
	src Source

	mu            sync.Mutex
	last          Reading
	awaitsSync    bool
	syncWaitStart time.Duration // monotonic time at which the wait for clock sync began; valid only if `awaitsSync`
}

// New returns a Watcher and takes the initial reading, which the first call to Poll compares against.
func New(src Source) *Watcher {
	w := &Watcher{src: src, last: src.Read()}
	if b := w.last.SinceBoot; b > 0 && b < recentBootWindow {
		w.awaitsSync, w.syncWaitStart = true, w.last.Mono
	}
	return w
}

// Now returns the wall-clock time.
func (w *Watcher) Now() time.Time { return w.src.Read().Wall }

// Elapsed returns the time since an arbitrary point. If the machine has a clock that counts the
// time since boot, the result includes sleep and does not change when the wall clock is set.
func (w *Watcher) Elapsed() time.Duration {
	r := w.src.Read()
	if r.SinceBoot > 0 {
		return r.SinceBoot
	}
	return time.Duration(r.Wall.UnixNano())
}

// Change is what happened to the clocks between two readings.
type Change struct {
	Slept   time.Duration // the machine was suspended for this long
	Stepped time.Duration // how far the wall clock jumped; includes sleep on systems without a boot clock
}

// IsSignificant reports whether the machine slept or its clock was set.
func (c Change) IsSignificant() bool {
	return c.Slept > minDivergence || c.Stepped > minDivergence || c.Stepped < -minDivergence
}

// Poll reads the clocks and reports any sleep or clock step since the previous reading.
func (w *Watcher) Poll() Change {
	w.mu.Lock()
	defer w.mu.Unlock()

	was, is := w.last, w.src.Read()
	w.last = is
	ran := is.Mono - was.Mono
	c := Change{Stepped: is.Wall.Sub(was.Wall) - ran}
	if is.SinceBoot > 0 {
		c.Slept = is.SinceBoot - was.SinceBoot - ran
		c.Stepped -= c.Slept
	}

	if c.IsSignificant() && !w.awaitsSync {
		w.awaitsSync, w.syncWaitStart = true, is.Mono
	}

	return c
}

// PollForSleep reports whether the machine has slept since the previous reading. Without a boot clock, a step forward counts too.
func (w *Watcher) PollForSleep() bool {
	c := w.Poll()
	if c.Slept > minDivergence {
		return true
	}
	// Without a clock that counts through sleep, a wake looks like a forward step of the wall clock.
	return c.Stepped > minDivergence && w.src.Read().SinceBoot == 0
}

// NextSyncWait returns 0 if the caller is allowed to open connections. Otherwise, the caller must wait for the returned
// time and call NextSyncWait again. The total wait never exceeds `most`. Callers pass MaxSyncWait, or a shorter time in a
// test lab.
func (w *Watcher) NextSyncWait(most time.Duration) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.awaitsSync {
		return 0
	}
	left := most - (w.src.Read().Mono - w.syncWaitStart)
	if left <= 0 || w.src.Synced() {
		w.awaitsSync = false
		return 0
	}
	return min(left, syncPollInterval)
}
