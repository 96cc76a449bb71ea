package factory

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestNameCheckDelaysCommandOnlyBriefly(t *testing.T) { // R56
	const second, never = time.Second, time.Hour
	refused := errors.New("connection refused")

	for _, c := range []struct {
		name                 string
		dial, responds, ends time.Duration // a dial of 0 means none
		result, want         error
		wantWait             time.Duration
	}{
		{name: "faster than the dial", dial: 3 * second, responds: never, ends: 2 * second, wantWait: 2 * second},
		{name: "slightly slower than the dial", dial: 3 * second, responds: never, ends: 7 * second / 2, wantWait: 7 * second / 2},
		{name: "silent depot", dial: 3 * second, responds: never, ends: never, want: errSlowDepot, wantWait: 4 * second},
		{name: "silent depot without a dial", responds: never, ends: never, want: errSlowDepot, wantWait: 3 * second},
		{name: "stopped depot", dial: second, responds: never, result: refused, want: refused},
		{name: "changes take longer", responds: second / 2, ends: 5 * second, wantWait: 5 * second},
		{name: "changes never arrive", responds: second / 2, ends: never, want: errSlowDepot, wantWait: nameCheckLimit},
		{name: "the old host is dead", dial: never, responds: second, ends: 2 * second, wantWait: 2 * second},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dialing, stop := context.WithTimeout(t.Context(), c.dial)
				defer stop()
				dial := dialing.Done
				if c.dial == 0 {
					dial = nil
				}

				began := time.Now()
				err := awaitCheck(t.Context(), dial, func(ctx context.Context, responded func()) error {
					defer time.AfterFunc(c.responds, responded).Stop()
					select {
					case <-time.After(c.ends):
						return c.result
					case <-ctx.Done():
						return ctx.Err()
					}
				})
				if waited := time.Since(began); err != c.want || waited != c.wantWait {
					t.Errorf("got %v after %v, want %v after %v", err, waited, c.want, c.wantWait)
				}
			})
		})
	}
}
