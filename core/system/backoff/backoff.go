// Package backoff computes delays that double from one attempt to the next, up to a limit. It must not know what is
// tried again, or when to give up. A caller that needs jitter adds it.
package backoff

import (
	"context"
	"time"
)

// Doubled returns first, doubled n times, but at most limit. It does not overflow.
func Doubled(first time.Duration, n int, limit time.Duration) time.Duration {
	if first > limit>>n {
		return limit
	}
	return first << n
}

// Delays is the series First, 2*First, 4*First and so on, in which no delay is longer than Limit. It is not safe for
// concurrent use.
type Delays struct {
	First, Limit time.Duration

	doublings int
}

// Next returns the next delay of the series.
func (d *Delays) Next() time.Duration {
	delay := Doubled(d.First, d.doublings, d.Limit)
	if delay < d.Limit {
		d.doublings++
	}
	return delay
}

// Reset starts the series again.
func (d *Delays) Reset() { d.doublings = 0 }

// Wait sleeps for the next delay. It returns the context's error if the context ends first.
func (d *Delays) Wait(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d.Next()):
		return nil
	}
}
