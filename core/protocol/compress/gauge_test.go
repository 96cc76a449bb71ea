package compress

import (
	"testing"
	"time"
)

// The test sends 1 GiB through a model of a link with a buffer, and of a codec that handles 50 MB/s.
func TestGaugeCompressesOnlyOnSlowLinks(t *testing.T) {
	const segment = 256 << 10
	const total, buffer, codecSpeed = 1 << 30, 4 << 20, 50e6
	for name, c := range map[string]struct {
		linkSpeed   float64
		ratio       int
		least, most float64 // the share that is compressed
	}{
		"slow link":                     {1e6, 4, 1, 1},
		"slightly slower than codec":    {20e6, 4, 0.7, 1},
		"fast link":                     {250e6, 4, 0, 0.05},
		"no savings on a moderate link": {20e6, 1, 0, 0.05},
	} {
		var gauge linkGauge
		now := time.Unix(0, 0)
		drained := now // when the link's buffer is empty
		timeFor := func(bytes int, speed float64) time.Duration { return time.Duration(float64(bytes) / speed * 1e9) }

		compressed := 0
		for range total / segment {
			size := segment
			if gauge.favorsCompression(now) {
				size /= c.ratio
				compressed += segment
				now = now.Add(timeFor(segment, codecSpeed))
				gauge.recordCompression(segment, size, timeFor(segment, codecSpeed))
			}
			drained = now.Add(max(drained.Sub(now), 0) + timeFor(size, c.linkSpeed))
			blocked := max(drained.Sub(now)-timeFor(buffer, c.linkSpeed), 0)
			now = now.Add(blocked)
			gauge.recordWrite(int64(size), blocked, now)
		}

		if share := float64(compressed) / total; share < c.least || share > c.most {
			t.Errorf("%s: compressed %.3f of the copy, want %v to %v", name, share, c.least, c.most)
		}
	}
}
