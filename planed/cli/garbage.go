package cli

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// gcPercent returns the GOGC value for a live heap of the given size. A large heap gets a low value, which makes
// garbage collection more frequent. That is cheap, because a large heap consists mostly of machine records, which
// contain no pointers.
func gcPercent(live uint64) int {
	const garbage = 160 << 20 // how many bytes of garbage should accumulate between two collections
	return int(min(80, max(25, 100*garbage/max(1, live))))
}

// tuneGC periodically tunes GOGC to the heap size until ctx is done.
func tuneGC(ctx context.Context) {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for set := 0; ; {
		metrics.Read(live)
		if percent := gcPercent(live[0].Value.Uint64()); percent != set {
			debug.SetGCPercent(percent)
			set = percent
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Second):
		}
	}
}
