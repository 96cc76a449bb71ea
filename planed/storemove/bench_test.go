//go:build integration

package storemove

import (
	"testing"
	"time"
)

// BenchmarkMove measures how long a migration takes for a plane with 100,000 machines and as many audit entries. The
// plane answers 503 for that time.
func BenchmarkMove(b *testing.B) {
	o := newPlane(b, 100000)
	for b.Loop() {
		newDatabase(b, &o)
		for _, move := range bothWays {
			start := time.Now()
			r, err := move(b.Context(), o)
			must(b, err)
			b.ReportMetric(time.Since(start).Seconds(), "s-to-"+r.TargetStore)
		}
	}
}
