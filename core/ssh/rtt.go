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

func (p *rttConn) Write(b []byte) (int, error) {
	n, err := p.Conn.Write(b)
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.samplingDone && p.sentAt.IsZero() {
		p.sentAt = time.Now()
	}
	return n, err
}

func (p *rttConn) Read(b []byte) (int, error) {
	n, err := p.Conn.Read(b)
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.samplingDone && n > 0 && !p.sentAt.IsZero() && len(p.samples) < maxRTTSamples {
		p.samples = append(p.samples, time.Since(p.sentAt))
		p.sentAt = time.Time{}
	}
	return n, err
}

// finishMedianRTT ends the measurement and returns its result, or 0 if there was no answer.
func (p *rttConn) finishMedianRTT() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.samplingDone = true
	if len(p.samples) == 0 {
		return 0
	}
	slices.Sort(p.samples)
	return p.samples[len(p.samples)/2]
}
