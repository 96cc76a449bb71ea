package filecopy

import (
	"cmp"
	"time"
)

const (
	// queueTarget is how much delay a yielding copy may add to its connection.
	queueTarget = 150 * time.Millisecond
	// A link is long if its round trip exceeds longTrip, or if it holds longBytes in transit. There, jitter and TCP's own pacing
	// look like a queue, and each drain wastes more time. The copy therefore queues an extra round trip, and drains less often.
	// A copy that starts behind another's queue may mistake the link for a long one until its next drain.
	longTrip       = 350 * time.Millisecond
	longBytes      = 96 << 10
	longDrainEvery = 3 * drainEvery
	// firstWindow and minWindow are in bytes.
	firstWindow = 96 << 10
	minWindow   = 4 << 10
	// A window grows by at most these factors in one round trip, before and after it has first caused a queue.
	firstGrowth = 3
	laterGrowth = 2
	// drainEvery is how often a lane lets its queue run empty, to measure the round trip without it. All lanes and copies do so
	// at the same wall-clock times, so that none takes another's queue for distance.
	drainEvery = 10 * time.Second
	// maxDrain limits how long a lane waits for the others.
	maxDrain = time.Second
	// If the round trip exceeds maxBase after two drains in a row, unpaced traffic fills the link, and yielding only starves the
	// copy. The window is then lifted until the next multiple of retryEvery, when all copies measure again.
	maxBase    = 2 * time.Second
	retryEvery = 12 * drainEvery
	// maxUnconfirmed limits window.writes.
	maxUnconfirmed = 4096
)

// window limits a lane's bytes in flight to what the link carries in one round trip plus queueTarget.
type window struct {
	size            int64
	hasQueued       bool
	peakRate        float64 // the most bytes per second that a round trip has delivered in this period
	sent, confirmed int64
	writes          []timedWrite  // the unconfirmed ones
	period          time.Time     // the start of the interval between drains to which `base` belongs
	base            time.Duration // the shortest round trip; 0 before the first
	distance        time.Duration // the shortest round trip of all periods
	latest          time.Duration // the latest round trip, up to maxDrain
	drainedAt       time.Time
	refillTime      time.Duration // the previous base
	advancedAt      time.Time     // when `confirmed` last grew
	liftedUntil     time.Time     // see maxBase
}

type timedWrite struct {
	at            time.Time
	end, inFlight int64 // both include the write itself
}

// inherit gives an added lane the first lane's measurements. Its own would mistake that lane's queue for distance.
func (w *window) inherit(first *window) {
	w.size = max(first.size/4, minWindow)
	w.period = first.period
	w.base = first.base
	w.distance = first.distance
	w.peakRate = first.peakRate
}

// reserve returns how many of `want` bytes may be sent now, and counts them as sent.
func (w *window) reserve(want int, now time.Time) int {
	inFlight := w.sent - w.confirmed
	if period := now.Truncate(drainEvery); w.isDrainDue(period) {
		if inFlight > 0 || now.Sub(period) < w.latest { // the other lanes need as long to drain
			return 0
		}
		w.period = period
		w.drainedAt = now
		w.refillTime = w.base
		w.base = 0
		w.peakRate = 0
	}
	if inFlight >= w.limit(now) || len(w.writes) >= maxUnconfirmed {
		return 0
	}
	n := min(int64(want), max(w.size/16, minWindow/2))
	w.sent += n
	w.writes = append(w.writes, timedWrite{now, w.sent, inFlight + n})
	return int(n)
}

func (w *window) isDrainDue(period time.Time) bool {
	if w.isLong() {
		return !period.Truncate(longDrainEvery).Equal(w.period.Truncate(longDrainEvery))
	}
	return !period.Equal(w.period)
}

// limit reopens the window gradually after a drain, because a burst would queue for a whole round trip.
func (w *window) limit(now time.Time) int64 {
	if since := now.Sub(w.drainedAt); since < w.refillTime {
		return 1 + int64(float64(w.size)*float64(since)/float64(w.refillTime))
	}
	return w.size
}

// confirm records that the receiver has read `total` bytes.
func (w *window) confirm(total int64, now time.Time) {
	if total > w.confirmed {
		w.advancedAt = now
	}
	w.confirmed = total
	for len(w.writes) > 0 && w.writes[0].end <= total {
		w.resize(w.writes[0].inFlight, max(now.Sub(w.writes[0].at), time.Microsecond))
		w.writes = w.writes[1:]
	}
	if min(w.base, w.refillTime) > maxBase {
		w.liftedUntil = now.Truncate(retryEvery).Add(retryEvery)
		w.base = 0
		w.writes = nil
	}
}

// resize learns from one round trip, which delivered `inFlight` bytes.
func (w *window) resize(inFlight int64, took time.Duration) {
	w.latest = min(took, maxDrain)
	if w.base == 0 || took < w.base {
		w.base = took
	}
	growth := int64(firstGrowth)
	if w.hasQueued {
		growth = laterGrowth
	}
	w.distance = min(cmp.Or(w.distance, took), took)
	w.peakRate = max(w.peakRate, float64(inFlight)/took.Seconds())
	target := queueTarget
	if w.isLong() {
		target += w.distance
	}
	fitting := int64(float64(inFlight) * min(float64(w.base+target)/float64(took), float64(growth)))
	switch queued := took - w.base; {
	case queued < target/4: // the link has room to spare
		w.size = max(w.size, growth*inFlight)
		return
	case queued < target:
		w.size = max(w.size, fitting)
	default:
		w.size = max(minWindow, fitting)
	}
	w.hasQueued = true
}

// isLong is explained at longTrip. A round trip above maxDrain means a full queue rather than a long link.
func (w *window) isLong() bool {
	return w.distance < maxDrain && (w.distance > longTrip || w.peakRate*w.distance.Seconds() >= longBytes)
}
