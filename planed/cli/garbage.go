package cli

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// gcPercent returns by how many percent the heap may grow between two collections. A large heap consists
// mostly of machines, which contain no pointers. Collecting it often is therefore cheap.
func gcPercent(live uint64) int {
	const garbage = 160 << 20 // in bytes
	return int(min(80, max(25, 100*garbage/max(1, live))))
}

// limitGarbage adjusts the collector to the size of the heap until ctx ends.
func limitGarbage(ctx context.Context) {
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
