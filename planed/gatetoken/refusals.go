package gatetoken

import (
	"sync/atomic"
	"time"
)

// RefusalCounter is an in-memory count of the requests that the gate refused. It resets after a period without
// refusals.
type RefusalCounter struct {
	count           atomic.Int64
	firstAt, lastAt atomic.Int64 // times in nanoseconds since 1970
}

// Add counts a refusal. If the previous refusal is older than "quiet", the count restarts.
func (r *RefusalCounter) Add(now time.Time, quiet time.Duration) {
	n := now.UnixNano()
	if last := r.lastAt.Swap(n); n-last > int64(quiet) {
		r.firstAt.Store(n)
		r.count.Store(0)
	}
	r.count.Add(1)
}

// Recent returns the number of refusals and the time of the first one. If the last refusal is older than
// "quiet", the number is 0.
func (r *RefusalCounter) Recent(now time.Time, quiet time.Duration) (n int64, since time.Time) {
	if now.UnixNano()-r.lastAt.Load() > int64(quiet) {
		return 0, time.Time{}
	}
	return r.count.Load(), time.Unix(0, r.firstAt.Load()).UTC()
}
