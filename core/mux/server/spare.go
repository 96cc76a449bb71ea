package server

import (
	"io"
	"net"
	"sync"
	"time"

	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/socket"
)

const (
	// maxSpares is how many spare streams are kept for each agent.
	maxSpares = 2
	// burstSpares is how many more are kept while calls come faster than spares. A browser opens six connections.
	burstSpares = 6
	// maxSpareAge is the age at which the server closes a spare stream. It is slightly shorter than the
	// agent's own timeout for unused streams.
	maxSpareAge = 90 * time.Second
	// spareRefillWindow is how long the server keeps opening spare streams after an agent was last used.
	spareRefillWindow = 10 * time.Minute
)

// sparePool holds open, unused streams to an agent. With a spare stream, a call needs one
// round trip instead of two.
type sparePool struct {
	mu                  sync.Mutex
	streams             []*spareStream
	openingCount        int
	extraSparesForBurst int // up to burstSpares
	closed              bool
}

// spareStream is a stream to an agent that is opened ahead of need. A background read detects whether the agent
// closes the stream in the meantime.
type spareStream struct {
	net.Conn
	openedAt     time.Time
	firstRead    chan readResult // the result of the first read
	gotFirstRead bool
	unread       []byte
	firstReadErr error
}

type readResult struct {
	b   []byte
	err error
}

func newSpareStream(far net.Conn) *spareStream {
	s := &spareStream{Conn: far, openedAt: time.Now(), firstRead: make(chan readResult, 1)}
	go func() { // this goroutine ends when the first bytes arrive, or when the stream ends
		b := make([]byte, 16<<10)
		n, err := far.Read(b)
		s.firstRead <- readResult{b[:n], err}
	}()
	return s
}

// Read must not be called concurrently.
func (s *spareStream) Read(p []byte) (int, error) {
	if !s.gotFirstRead {
		c := <-s.firstRead
		s.gotFirstRead = true
		s.unread = c.b
		s.firstReadErr = c.err
	}

	if len(s.unread) > 0 {
		n := copy(p, s.unread)
		s.unread = s.unread[n:]
		return n, nil
	}
	if s.firstReadErr != nil {
		return 0, s.firstReadErr
	}

	return s.Conn.Read(p)
}

// WriteTo writes the bytes that the background read received, and then copies the rest of the stream to w.
func (s *spareStream) WriteTo(w io.Writer) (int64, error) {
	if !s.gotFirstRead {
		c := <-s.firstRead
		s.gotFirstRead = true
		s.unread = c.b
		s.firstReadErr = c.err
	}

	n, err := w.Write(s.unread)
	s.unread = nil
	if err != nil || s.firstReadErr != nil {
		if err == nil && s.firstReadErr != io.EOF {
			err = s.firstReadErr
		}
		return int64(n), err
	}

	m, err := socket.CopyAdaptive(w, s.Conn)
	return int64(n) + m, err
}

// CloseWrite shuts down the sending side of the stream.
func (s *spareStream) CloseWrite() error { return socket.CloseWrite(s.Conn) }

// isUsable reports whether the stream can still be used: it is not too old, and the agent has neither
// closed it nor sent anything.
func (s *spareStream) isUsable() bool {
	return len(s.firstRead) == 0 && time.Since(s.openedAt) < maxSpareAge
}

// take returns a usable spare stream, or nil if there is none.
func (p *sparePool) take() net.Conn {
	p.mu.Lock()
	defer p.mu.Unlock()

	for len(p.streams) > 0 {
		s := p.streams[len(p.streams)-1]
		p.streams = p.streams[:len(p.streams)-1]
		if s.isUsable() && ssh.ClaimSpare(s.Conn) {
			return s
		}
		s.Close()
	}

	if p.openingCount > 0 {
		p.extraSparesForBurst = min(p.extraSparesForBurst+1, burstSpares)
	}

	return nil
}

// reserveMissing returns how many streams to open. The caller must call finishOpen() for each of them.
func (p *sparePool) reserveMissing() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return 0
	}
	n := max(0, maxSpares+p.extraSparesForBurst-len(p.streams)-p.openingCount)
	p.openingCount += n
	return n
}

// finishOpen records the result of opening a spare stream, and keeps the stream if err is nil.
func (p *sparePool) finishOpen(far net.Conn, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.openingCount--
	switch {
	case err != nil:
	case p.closed:
		far.Close()
	default:
		p.streams = append(p.streams, newSpareStream(far))
	}
}

func (p *sparePool) closeStale() {
	p.mu.Lock()
	defer p.mu.Unlock()

	kept := p.streams[:0]
	for _, s := range p.streams {
		if s.isUsable() {
			kept = append(kept, s)
		} else {
			p.extraSparesForBurst = 0
			s.Close()
		}
	}

	p.streams = kept
}

func (p *sparePool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for _, s := range p.streams {
		s.Close()
	}
	p.streams = nil
}
