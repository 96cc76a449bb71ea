package backoff

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestDelaysDoubleUpToLimit(t *testing.T) {
	delays := Delays{First: 50, Limit: 301}
	for range 2 {
		for i, want := range []time.Duration{50, 100, 200, 301, 301} {
			if got := delays.Next(); got != want {
				t.Errorf("pause %d is %d, want %d", i, got, want)
			}
		}
		delays.Reset()
	}
}

func TestDoubledDoesNotOverflow(t *testing.T) {
	for _, n := range []int{12, 34, 63, 64, 1000} {
		if got := Doubled(time.Second, n, time.Hour); got != time.Hour {
			t.Errorf("doubled %d times: got %s, want the limit", n, got)
		}
	}
}

func TestWaitEndsWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		delays := Delays{First: time.Second, Limit: time.Minute}
		start := time.Now()
		if err := delays.Wait(ctx); err != nil || time.Since(start) != time.Second {
			t.Errorf("first wait: %v after %s", err, time.Since(start))
		}
		if err := delays.Wait(ctx); !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != 2*time.Second {
			t.Errorf("second wait: %v after %s", err, time.Since(start))
		}
	})
}
