package ssh

import (
	"net"
	"slices"
	"sync"
	"time"
)

// rttConn measures the round-trip time during a handshake. Each sample is the time from a write to the next
// read. The median is used, because unsolicited messages from the server make some samples too short.
type rttConn struct {
	net.Conn
	mu           sync.Mutex
	sentAt       time.Time // zero if nothing was sent since the last answer
	samples      []time.Duration
	samplingDone bool
}

// maxRTTSamples is the maximum number of round trips that are measured.
const maxRTTSamples = 32

func (c *rttConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.samplingDone && c.sentAt.IsZero() {
		c.sentAt = time.Now()
	}
	return n, err
}

func (c *rttConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.samplingDone && n > 0 && !c.sentAt.IsZero() && len(c.samples) < maxRTTSamples {
		c.samples = append(c.samples, time.Since(c.sentAt))
		c.sentAt = time.Time{}
	}
	return n, err
}

// finishMedianRTT ends the measurement and returns its result, or 0 if there was no answer.
func (c *rttConn) finishMedianRTT() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.samplingDone = true
	if len(c.samples) == 0 {
		return 0
	}
	slices.Sort(c.samples)
	return c.samples[len(c.samples)/2]
}
