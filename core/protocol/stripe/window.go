package stripe

import "time"

// Window sizes the buffer of a protocol that acknowledges its bytes: twice what is acknowledged in a round trip. That lets a stream
// speed up, but keeps the backlog before a Ctrl-C short. It is not safe for concurrent use.
type Window struct {
	RoundTrip time.Duration

	since       time.Time
	bytes, size int64
}

// Acknowledge counts bytes, and returns the size.
func (w *Window) Acknowledge(bytes int64) int64 {
	w.bytes += bytes
	if took := time.Since(w.since); took >= w.RoundTrip && took > 0 {
		perRoundTrip := float64(w.bytes) * w.RoundTrip.Seconds() / took.Seconds()
		w.size = max(int64(2*perRoundTrip), w.size-w.size/8) // one pause must not undo the growth
		w.since, w.bytes = time.Now(), 0
	}
	return w.size
}
