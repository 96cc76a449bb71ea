// Package backoff computes pauses that double from one attempt to the next, up to a limit. It must not know what is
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

// Pauses is the series First, 2*First, 4*First and so on, in which no pause is longer than Limit. It is not safe for
// concurrent use.
type Pauses struct {
	First, Limit time.Duration

	taken int
}

// Next returns the next pause of the series.
func (p *Pauses) Next() time.Duration {
	pause := Doubled(p.First, p.taken, p.Limit)
	if pause < p.Limit {
		p.taken++
	}
	return pause
}

// Reset starts the series again.
func (p *Pauses) Reset() { p.taken = 0 }

// Wait sleeps for the next pause. It returns the context's error if the context ends first.
func (p *Pauses) Wait(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(p.Next()):
		return nil
	}
}
