package gatetoken

import (
	"sync/atomic"
	"time"
)

// Refusals is an in-memory count of the requests that the gate refused. It resets after a period without
// refusals.
type Refusals struct {
	count       atomic.Int64
	first, last atomic.Int64 // times in nanoseconds since 1970
}

// Add counts a refusal. If the previous refusal is older than "quiet", the count restarts.
func (r *Refusals) Add(now time.Time, quiet time.Duration) {
	n := now.UnixNano()
	if last := r.last.Swap(n); n-last > int64(quiet) {
		r.first.Store(n)
		r.count.Store(0)
	}
	r.count.Add(1)
}

// Now returns the number of refusals and the time of the first one. If the last refusal is older than
// "quiet", the number is 0.
func (r *Refusals) Now(now time.Time, quiet time.Duration) (n int64, since time.Time) {
	if now.UnixNano()-r.last.Load() > int64(quiet) {
		return 0, time.Time{}
	}
	return r.count.Load(), time.Unix(0, r.first.Load()).UTC()
}
