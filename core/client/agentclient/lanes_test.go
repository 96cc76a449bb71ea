package agentclient

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/system/backoff"
)

func TestCopyWidensOnlyWhileWindowsLimitIt(t *testing.T) {
	const rtt = 100 * time.Millisecond
	for _, c := range []struct {
		mbit, connections int
		want              bool
	}{{2, 1, false}, {20, 1, false}, {150, 1, true}, {200, 4, false}, {600, 4, true}} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var meter ThroughputMeter
			go func() { // this goroutine ends with the context
				for written := 0; backoff.Sleep(ctx, rtt); written += c.mbit * 1e6 / 8 / 10 {
					meter.WrapProgress(nil)(0, int64(written))
				}
			}()
			if got := meter.awaitWindowSaturation(ctx, c.connections, rtt); got != c.want {
				t.Errorf("%+v: got %t", c, got)
			}
		})
	}
}
