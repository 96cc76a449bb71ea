package compress

import (
	"time"
)

const (
	// trialBytes is how much compressed output a stream sends before it judges the link. It exceeds the buffers of SSH and the
	// sockets, which make any link look fast at first.
	trialBytes = 8 << 20
	// probeBytes is the amount over which the link's speed is measured.
	probeBytes = 8 << 20
	// slowLinkSpeed is the speed, in bytes per second, below which compression is worthwhile whatever it has saved so far.
	slowLinkSpeed = 4 << 20
	// slowHoldFactor is how much longer a link counts as slow than it took to measure that.
	slowHoldFactor = 10
)

// linkGauge decides whether to compress. Compression pays while the codec saves bytes faster than the link could carry them.
type linkGauge struct {
	compressedBytes int64         // compressed bytes so far
	savedBytes      int64         // bytes that compression has saved
	codecTime       time.Duration // the time that this took
	sampleBytes     int64         // bytes written during the current measurement
	sampleWriteTime time.Duration // the time spent in those writes
	linkSlowUntil   time.Time
}

func (g *linkGauge) favorsCompression(now time.Time) bool {
	return g.compressedBytes < trialBytes || now.Before(g.linkSlowUntil)
}

func (g *linkGauge) recordCompression(plain, compressed int, took time.Duration) {
	g.compressedBytes += int64(compressed)
	g.savedBytes += int64(plain - compressed)
	g.codecTime += took
}

func (g *linkGauge) recordWrite(bytes int64, took time.Duration, now time.Time) {
	g.sampleBytes += bytes
	g.sampleWriteTime += took
	breakEven := max(slowLinkSpeed, float64(g.savedBytes)/max(g.codecTime, time.Millisecond).Seconds())
	isSlow := g.sampleWriteTime.Seconds() > probeBytes/breakEven
	if until := now.Add(slowHoldFactor * g.sampleWriteTime); isSlow && until.After(g.linkSlowUntil) {
		g.linkSlowUntil = until
	}

	if isSlow || g.sampleBytes >= probeBytes {
		g.sampleBytes = 0
		g.sampleWriteTime = 0
	}
}
