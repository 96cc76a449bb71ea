package depot

import (
	"cmp"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"
)

// A transfer's width is the number of its connections. All but one are optional, and both the depot and the link limit them.
const (
	// MaxWidth fills 1 Gbit/s at a round trip of 100 ms.
	MaxWidth = 8
	// HeaderSpare is in each response of the built-in depot. It is TextBusy, or the port on which the connection arrived.
	HeaderSpare = "Fleet-Spare"
	TextBusy    = "busy"
	// HeaderOptional marks a request that a busy depot should refuse, closing its connection.
	HeaderOptional = "Fleet-Optional"
)

const (
	sampleInterval = 50 * time.Millisecond
	// minFastRate is the throughput, in bytes per second, below which a transfer takes only its fair share of a full link.
	minFastRate = 4 << 20
	// minQueueDelay is the least wait in a queue that shows a full link.
	minQueueDelay = 10 * time.Millisecond

	// minGain is the factor by which further connections must raise the throughput of a slow link.
	minGain = 1.4

	// These lengths are in periods (see widthTrial).
	fullPeriods   = 2 // on a slow link with a queue, before the transfer narrows
	settlePeriods = 2 // on a slow link without one, before the comparison
	meanPeriods   = 3 // of each side of the comparison
)

// initialWidth returns the width for a stream. Its connections start together, because one that opens when the link is
// already full leaves TCP's slow start at once, and is slow for many seconds.
func initialWidth(objects int) int {
	switch {
	case objects < maxParallelPieces: // narrowing would waste too large a share of its bytes
		return 1
	case objects < 2*MaxWidth:
		return maxParallelPieces
	}
	return MaxWidth
}

// dropHeadStart closes the open connection before a wide transfer, because it would fill the link and end the others' slow start.
// It reports whether it did.
func (c *Client) dropHeadStart(objects int, isUpload bool, limit *WidthLimit) bool {
	isWide := objects > maxParallelPieces && min(c.allowedWidth(isUpload), limit.get()) > 1
	if !isWide || c.sharesTransport {
		return false
	}
	c.Close()
	return true
}

// linkState is what a client has seen of its depot and the way there. It is safe for concurrent use.
type linkState struct {
	bytes      atomic.Int64 // sent and received
	lastActive atomic.Pointer[activityConn]
	lastHeader atomic.Pointer[http.Header] // of a response
	spares     spareTransports
	limit      WidthLimit // of downloads
}

// linkSample describes a link at one moment. The round trips are 0 if they are unknown.
type linkSample struct {
	at                       time.Time
	bytes                    int64
	shortestTrip, recentTrip time.Duration
}

func (s *linkState) sample() linkSample {
	sample := linkSample{at: time.Now(), bytes: s.bytes.Load()}
	if conn := s.lastActive.Load(); conn != nil {
		sample.shortestTrip, sample.recentTrip = roundTrips(conn.Conn)
	}
	return sample
}

// allowedWidth returns the width that the depot allows, judging by its latest response.
func (c *Client) allowedWidth(isUpload bool) int {
	header := c.link.lastHeader.Load()
	if header == nil {
		return 1
	}

	switch spare := header.Get(HeaderSpare); {
	case spare == TextBusy:
		return 1
	case c.usesPlanePort() && spare != planePort: // nginx may be in between, whose few connections also carry check-ins
		return 1
	case spare == "" && isUpload: // a bucket
		return 1
	}
	return MaxWidth
}

// usesPlanePort reports whether the client reaches depotd on port 443.
func (c *Client) usesPlanePort() bool {
	if c.portDialer != nil {
		return c.portDialer.history.usedPlanePort.Load()
	}
	u, err := url.Parse(c.url)
	return c.pin != "" && (err != nil || u.Port() == "" || u.Port() == planePort)
}

// widthTrial finds the width that a link allows, in periods of a second or ten round trips, whichever is longer.
//
// A fast link keeps its width. A slow link whose round trip grows is full, and gets one connection. Without such a queue, a slow
// link either loses packets at random, where further connections harm nobody, or it is full behind a policer. The trial then
// compares four connections with eight: only a link with room carries the slow start of the new ones on top. A stream that is
// too short for the comparison gets one connection.
type widthTrial struct {
	width  int
	isFast bool // in the last period

	periodStart  linkSample
	shortestTrip time.Duration
	sawRoom      bool    // in this period
	slow, full   int     // the number of such periods in a row
	baseRate     float64 // with four connections, in bytes per second; 0 once more have exceeded it
}

// observe takes a sample, and the number of connections that are at work.
func (t *widthTrial) observe(now linkSample, running int) {
	if t.periodStart.at.IsZero() || running == 0 {
		t.periodStart = now
	}
	if now.shortestTrip > 0 {
		t.shortestTrip = min(cmp.Or(t.shortestTrip, now.shortestTrip), now.shortestTrip)
		isFar := t.shortestTrip >= minQueueDelay // a near peer may be a proxy, which hides the link
		hasNoQueue := isFar && now.recentTrip-t.shortestTrip < max(t.shortestTrip/4, minQueueDelay)
		t.sawRoom = t.sawRoom || hasNoQueue
	}

	elapsed := now.at.Sub(t.periodStart.at)
	bytes := float64(now.bytes - t.periodStart.bytes)
	t.isFast = t.isFast || bytes >= minFastRate*max(elapsed.Seconds(), 0.25)
	if elapsed >= max(time.Second, 10*t.shortestTrip) {
		t.endPeriod(bytes/elapsed.Seconds(), running)
		t.periodStart, t.sawRoom = now, false
	}
}

func (t *widthTrial) endPeriod(rate float64, running int) {
	t.isFast = rate >= minFastRate
	t.slow++
	t.full++
	if t.sawRoom {
		t.full = 0
	}

	const widened = settlePeriods + meanPeriods
	switch {
	case t.isFast || running < 2:
		t.slow, t.full = 0, 0
	case t.full >= fullPeriods:
		t.width = 1
	case t.slow <= settlePeriods:
		t.baseRate = 0
		if t.slow == settlePeriods {
			t.width = min(t.width, maxParallelPieces)
		}
	case t.slow <= widened:
		t.baseRate += rate / meanPeriods
		if t.slow == widened {
			t.width = MaxWidth
		}
	case running > maxParallelPieces && rate > minGain*t.baseRate:
		t.baseRate = 0
	case t.slow == widened+meanPeriods && t.baseRate > 0:
		t.width = 1
	}
}
